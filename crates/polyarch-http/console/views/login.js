// The login form.

import { hasStatus, placement, selectPlacement, send } from '../lib/api.js';
import { h } from '../lib/dom.js';
import { button, form, input, labelled, submit } from '../widgets/controls.js';
import { hint } from '../widgets/layout.js';

/**
 * @param {() => unknown} done Called after a login, or when the user continues without one.
 * @param {boolean} isOptional Whether the node permits anonymous access.
 */
export function loginView(done, isOptional) {
    const name = input({ name: 'username', autocomplete: 'username', required: true });
    const password = input({ name: 'password', type: 'password', autocomplete: 'current-password', required: true });
    const pattern = '[a-z0-9][a-z0-9\\-]*';
    const place = input({ name: 'placement', value: placement(), placeholder: 'none', pattern });
    function skip() {
        selectPlacement('');
        return done();
    }
    async function logIn() {
        const before = placement();
        selectPlacement(place.value);
        try {
            await send('POST', '/login', { name: name.value, password: password.value });
        } catch (error) {
            selectPlacement(before);
            password.select();
            throw hasStatus(error, 401) ? new Error('The user name or password is incorrect.') : error;
        }
        await done();
    }
    return h('main', { class: 'login' },
        h('img', { src: '/console/icon.svg', alt: '', width: 44, height: 44 }),
        h('h1', {}, 'Log in to Polyarch'),
        h('div', { class: 'card' }, form(logIn,
            labelled('User name', name),
            labelled('Password', password),
            labelled('Placement', place),
            submit('Log in'),
            isOptional && button('Continue without logging in', skip),
            placement() !== '' && button('Back to the root', skip))),
        hint('An administrator creates users and sets passwords with ', h('code', {}, 'polyarch user'), '.'));
}
