// Text for prices and orders.

const EUROS = new Intl.NumberFormat('en', { style: 'currency', currency: 'EUR' });

/** @param {number} cents */
export function money(cents) {
    return EUROS.format(cents / 100);
}

/** @param {string} key */
export function orderNumber(key) {
    return `#${key.slice(-4)}`;
}
