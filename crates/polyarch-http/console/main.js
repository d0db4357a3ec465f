// The frame of the console: login, navigation and the connection to the node.

/** @import { OpenView, View } from './lib/session.js' */
import { get, hasStatus, placement, poll, selectPlacement, send } from './lib/api.js';
import { focus, h, show, update } from './lib/dom.js';
import { errorText, visible } from './lib/format.js';
import { Session } from './lib/session.js';
import { hasUnsavedText } from './lib/unsaved.js';
import { clusterView } from './views/cluster.js';
import { conflictsView } from './views/conflicts.js';
import { dataView } from './views/data.js';
import { guardsView } from './views/guards.js';
import { indexesView } from './views/indexes.js';
import { keyspaceView } from './views/keyspace.js';
import { loadView } from './views/load.js';
import { loginView } from './views/login.js';
import { reportView } from './views/report.js';
import { reviewView } from './views/review.js';
import { rulesView } from './views/rules.js';
import { sitesView } from './views/sites.js';
import { usersView } from './views/users.js';
import { button, leaveEditors, select, toasts } from './widgets/controls.js';
import { badge, failure, loading, notice } from './widgets/layout.js';

const POLL_MS = 1000;
const SECTIONS = ['Cluster', 'Load', 'Data', 'Conflicts', 'Rules', 'Users'];

/** @type {{ path: string, section: string, open: OpenView }[]} */
const ROUTES = [
    { path: '#/cluster', section: 'Cluster', open: clusterView },
    { path: '#/cluster/sites', section: 'Cluster', open: sitesView },
    { path: '#/load', section: 'Load', open: loadView },
    { path: '#/data', section: 'Data', open: dataView },
    { path: '#/data/guards', section: 'Data', open: guardsView },
    { path: '#/data/indexes', section: 'Data', open: indexesView },
    { path: '#/data/report', section: 'Data', open: reportView },
    { path: '#/data/structure', section: 'Data', open: keyspaceView },
    { path: '#/conflicts', section: 'Conflicts', open: conflictsView },
    { path: '#/conflicts/review', section: 'Conflicts', open: reviewView },
    { path: '#/rules', section: 'Rules', open: rulesView },
    { path: '#/users', section: 'Users', open: usersView },
];

/** Ends all polling of the current user. */
let running = new AbortController();

window.addEventListener('beforeunload', (event) => hasUnsavedText() && event.preventDefault());
start();

async function start() {
    running.abort();
    running = new AbortController();
    const { signal } = running;
    try {
        const session = new Session(await get('/me'), await get('/status'));
        if (!signal.aborted) showConsole(session, signal);
    } catch (error) {
        if (signal.aborted) return;
        const back = placement() !== '' && button('Back to the root', () => switchTo(''));
        if (hasStatus(error, 401)) showLogin(false);
        else document.body.replaceChildren(h('main', {}, failure(error, start), back));
    }
}

/**
 * Shows a placement, or with '' the root. Each has its own login.
 * @param {string} name
 */
function switchTo(name) {
    running.abort();
    selectPlacement(name);
    // A link can name a keyspace that only the previous placement has.
    history.replaceState(null, '', location.hash.split('?')[0] || '#/cluster');
    return start();
}

/** @param {string[]} placements */
function placementSelector(placements) {
    const options = [['', 'Root'], ...placements.map((name) => [name, name])];
    const selector = select(options, placement(), { 'aria-label': 'Placement' });
    selector.onchange = () => {
        const chosen = selector.value;
        selector.value = placement();
        leaveEditors(() => switchTo(chosen));
    };
    return selector;
}

/** @param {boolean} isOptional */
function showLogin(isOptional) {
    running.abort();
    document.title = 'Log in · Polyarch';
    document.body.replaceChildren(loginView(start, isOptional));
    document.querySelector('input')?.focus();
}

/** @type {(session: Session, signal: AbortSignal) => void} */
function showConsole(session, signal) {
    const nav = h('nav', { 'aria-label': 'Views' });
    const connection = h('div', { class: 'connection' });
    const main = h('main');
    const brand = h('span', { class: 'brand' }, h('img', { src: '/console/icon.svg', alt: '' }), 'Polyarch');
    const header = h('header', { class: 'top' }, brand, nav, account(session));
    document.body.replaceChildren(header, connection, main, toasts);
    followLinks(session, nav, main, signal);

    let isSameUser = true;
    async function load() {
        // A login can expire, be revoked or change in another tab.
        isSameUser = JSON.stringify(await get('/me')) === JSON.stringify(session.user);
        if (isSameUser && !signal.aborted) await session.load();
    }
    poll(signal, POLL_MS, load, (error) => {
        if (signal.aborted) return;
        const hasLoginChanged = !isSameUser || hasStatus(error, 401);
        if (hasLoginChanged && !hasUnsavedText()) start();
        else if (hasLoginChanged) update(connection, changedLoginNotice());
        else update(connection, error !== null && outageNotice(error));
        main.classList.toggle('stale', error !== null);
    });
}

/** @param {unknown} error */
function outageNotice(error) {
    return notice('bad', `${errorText(error)} This page may be outdated. Retrying…`);
}

function changedLoginNotice() {
    const text = 'Your login has ended or changed. To keep your edit, copy it, or log in again in another tab.';
    return notice('bad', text, button('Continue', () => leaveEditors(start)));
}

/** @param {Session} session */
function account({ user, status }) {
    return h('div', { class: 'row account' },
        user.placements !== undefined && placementSelector(user.placements),
        h('span', { class: 'user' }, visible(user.name), h('span', { class: 'muted' }, ` on ${visible(status.name)}`)),
        !['none', user.name].includes(user.role) && badge(user.role),
        user.anonymous
            ? button('Log in', () => leaveEditors(() => showLogin(true)))
            : button('Log out', () => leaveEditors(() => send('DELETE', '/login').then(start))));
}

/**
 * Shows the view that the URL's fragment names, now and after each change.
 * @type {(session: Session, nav: HTMLElement, main: HTMLElement, signal: AbortSignal) => void}
 */
function followLinks(session, nav, main, signal) {
    /** @type {{ path: string, view: View } | undefined} */
    let current;
    let viewing = new AbortController();
    let shownUrl = location.href;
    /** @param {Event} event */
    function leave(event) {
        const wantedUrl = location.href;
        // The address has changed already. It names the shown view again until the user confirms.
        history.replaceState(null, '', shownUrl);
        leaveEditors(() => {
            history.replaceState(null, '', wantedUrl);
            route(event);
        });
    }
    /** @param {Event} [event] */
    async function route(event) {
        shownUrl = location.href;
        const [fragment] = location.hash.split('?');
        const params = new URLSearchParams(location.hash.slice(fragment.length));
        const { path, section, open } = ROUTES.find(({ path }) => path === fragment) ?? ROUTES[0];
        for (const dialog of document.querySelectorAll('dialog')) dialog.close();
        show(toasts);
        if (current?.path === path && current.view.navigate?.(params)) return;
        current = undefined;
        viewing.abort();
        const own = (viewing = new AbortController());
        document.title = `${section} · ${session.nameOf(session.status.server_id)} · Polyarch`;
        update(nav, SECTIONS.map((name) =>
            h('a', { href: `#/${name.toLowerCase()}`, 'aria-current': name === section && 'page' }, name)));
        show(main, loading());
        window.scrollTo(0, 0);
        if (event) focus(main);
        try {
            const view = await open(session, params, own.signal);
            if (own.signal.aborted) return;
            current = { path, view };
            show(main, view.element);
        } catch (error) {
            if (!own.signal.aborted) show(main, failure(error, route));
        }
    }
    signal.addEventListener('abort', () => viewing.abort());
    window.addEventListener('hashchange', (event) => (hasUnsavedText() ? leave(event) : route(event)), { signal });
    route();
}
