// Three shops side by side. Each logs in and sells through its service, and follows its data directly at its node.

import { html } from 'htm/preact';
import { render } from 'preact';
import { useMemo, useState } from 'preact/hooks';
import { connect, elementPath, RejectedError } from 'polyarch';
import { Changes } from './changes.js';
import { money, orderNumber } from './format.js';
import { call, useAction, useLive } from './hooks.js';

/** @typedef {{name: string, url: string, isCut: boolean, password: string}} Site */
/** @typedef {{name: string, price: number, available: number}} Product */
/** @typedef {{id: string, name: string, quantity: number, packed: boolean}} Item */
/** @typedef {{created: string, note: string, items: Item[], total: number, paid: boolean}} Order */

/** @param {{site: Site, loggedIn: string | undefined}} props */
function Shop({ site, loggedIn }) {
    const [email, setEmail] = useState(loggedIn);
    const [isCut, setCut] = useState(site.isCut);
    const toggle = useAction(async () => {
        await call(isCut ? 'DELETE' : 'PUT', `/cuts/${site.name}`);
        setCut(!isCut);
    });
    const logIn = useAction(async (form) => setEmail((await call('POST', `/${site.name}/login`, form)).email));
    const logOut = useAction(async () => {
        await call('DELETE', `/${site.name}/login`);
        setEmail(undefined);
    });
    const login = html`
        <form class="stack" onSubmit=${logIn.run}>
            <${Credentials} email="${site.name}@example.com" password=${site.password} />
            <button class="primary" disabled=${logIn.isBusy}>Log in</button>
            <small>The manager is manager@${site.name}.example.com, with the same password.</small>
            ${logIn.message}
        </form>`;
    const till = html`
        <${Till} site=${site} />
        <${Registration} site=${site} />
        <footer>${email} <button class="link" onClick=${logOut.run}>Log out</button></footer>
        ${logOut.message}`;
    return html`
        <section aria-label=${site.name} class=${isCut ? 'cut' : ''}>
            <header>
                <h2>${site.name}</h2>
                <span class="state">${isCut ? 'Cut off' : 'Connected'}</span>
                <button onClick=${toggle.run} disabled=${toggle.isBusy}>${isCut ? 'Reconnect' : 'Cut off'}</button>
            </header>
            <p class="hint">
                ${isCut ? 'Still selling. Stock adds up after the cut.' : 'Connected shops see each sale live.'}
            </p>
            ${toggle.message} ${email ? till : login}
        </section>`;
}

/** @param {{site: Site}} props */
function Till({ site }) {
    const db = useMemo(() => {
        // The client calls this function again whenever its token has expired.
        const token = async () => (await call('POST', `/${site.name}/token`)).token;
        return connect(site.url, { token });
    }, [site]);
    return html`
        <${Sale} site=${site} db=${db} />
        <${Orders} site=${site} db=${db} />
        <${Changes} shop=${site.name} db=${db} />`;
}

/** @param {{site: Site, db: import('polyarch').Client}} props */
function Sale({ site, db }) {
    /** @type {import('polyarch').Documents<Product>} */
    const stock = useMemo(() => db.documents('stock'), [db]);
    const products = useLive(stock, {});
    const [id, setId] = useState(() => crypto.randomUUID());
    const sell = useAction(async ({ note, ...inputs }) => {
        const chosen = Object.entries(inputs).filter(([, quantity]) => Number(quantity) > 0);
        if (chosen.length === 0) throw new Error('Enter a quantity first.');
        await call('POST', `/${site.name}/sales`, { id, note, quantities: Object.fromEntries(chosen) });
    });
    const rows = products.entries
        .sort(([, a], [, b]) => a.name.localeCompare(b.name))
        .map(([key, { name, price, available }]) => html`
            <li key=${key}>
                <span class="name">${name} <small>${money(price)}</small></span>
                <output class=${available < 0 ? 'oversold' : ''}>
                    <b>${Math.abs(available)}</b> ${available < 0 ? 'oversold' : 'left'}
                </output>
                <input name=${key} type="number" min="0" placeholder="0" aria-label="Quantity of ${name}" />
            </li>`);
    // An order keeps its id until the form is reset, so that submitting it again cannot sell it twice.
    return html`
        <form onSubmit=${sell.run} onReset=${() => setId(crypto.randomUUID())}>
            <h3>Stock</h3>
            <ul class="stock">${rows}</ul>
            <div class="row">
                <input name="note" maxlength="200" placeholder="Note" aria-label="Note" />
                <button type="reset">Clear</button>
                <button class="primary" disabled=${sell.isBusy}>Sell</button>
            </div>
            ${products.message} ${sell.message}
        </form>`;
}

/** @param {{site: Site, db: import('polyarch').Client}} props */
function Orders({ site, db }) {
    /** @type {import('polyarch').Documents<Order>} */
    const orders = useMemo(() => db.documents('orders'), [db]);
    // An order leaves this view when its last item is packed.
    const open = useLive(orders, { prefix: `${site.name}/`, where: { '/items/*/packed': false } });
    const cards = open.entries
        .sort(([, a], [, b]) => Date.parse(a.created) - Date.parse(b.created))
        .map(([key, order]) => html`<${OrderCard} key=${key} orders=${orders} orderKey=${key} order=${order} />`);
    return html`
        <div class="orders">
            <h3>Orders to pack</h3>
            ${cards.length > 0 ? cards : html`<p class="empty">Nothing to pack.</p>`} ${open.message}
        </div>`;
}

/** @param {{orders: import('polyarch').Documents<Order>, orderKey: string, order: Order}} props */
function OrderCard({ orders, orderKey, order }) {
    // The path names an item by its id, so two people can pack different items concurrently.
    const pack = useAction(({ id }) => orders.set(orderKey, `${elementPath('/items', 'id', id)}/packed`, true));
    const pay = useAction(() => orders.set(orderKey, '/paid', true));
    // Everyone has this button. The node decides who may use it.
    const discount = useAction(async () => {
        try {
            await orders.edit(orderKey, (current) => (current.total = Math.round(0.9 * current.total)));
        } catch (error) {
            if (!(error instanceof RejectedError) || error.guard !== 'paid-is-final') throw error;
            throw new Error('This order is paid. Only a manager can change it.', { cause: error });
        }
    });
    const items = order.items.map((item) => html`
        <form key=${item.id} class="item" onSubmit=${pack.run}>
            <input type="hidden" name="id" value=${item.id} />
            <span>${item.quantity} × ${item.name}</span>
            <button class="link" hidden=${!order.paid} disabled=${item.packed}>
                ${item.packed ? 'Packed' : 'Pack'}
            </button>
        </form>`);
    return html`
        <article>
            <header><span class="note">${order.note || 'Order'}</span> <b>${money(order.total)}</b></header>
            ${items}
            <div class="payment">
                <small>${orderNumber(orderKey)}</small>
                <button class="link" onClick=${discount.run} disabled=${discount.isBusy}>10 % off</button>
                <button class="link" onClick=${pay.run} disabled=${order.paid}>
                    ${order.paid ? 'Paid' : 'Take payment'}
                </button>
            </div>
            ${pack.message} ${pay.message} ${discount.message}
        </article>`;
}

/** @param {{site: Site}} props */
function Registration({ site }) {
    const register = useAction(async (form) => {
        await call('POST', `/${site.name}/accounts`, form);
        return `${form.email} can now log in at this shop.`;
    });
    return html`
        <details>
            <summary>Add a colleague</summary>
            <form class="stack" onSubmit=${register.run}>
                <${Credentials} />
                <button disabled=${register.isBusy}>Register</button>
                ${register.message}
            </form>
        </details>`;
}

/** @param {{email?: string, password?: string}} props */
function Credentials({ email, password }) {
    return html`
        <label>E-mail address <input name="email" type="email" required defaultValue=${email} /></label>
        <label>Password <input name="password" type="password" required defaultValue=${password} /></label>`;
}

/** @type {Site[]} */
const sites = await call('GET', '/shops');
const logins = await Promise.all(sites.map((site) => call('GET', `/${site.name}/login`).catch(() => ({}))));
const shops = sites.map((site, index) => html`<${Shop} site=${site} loggedIn=${logins[index].email} />`);
render(shops, /** @type {HTMLElement} */ (document.querySelector('main')));
