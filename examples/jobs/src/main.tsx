// The login, and the store of the user who has logged in.

import { connect } from 'polyarch';
import { openStore } from 'polyarch/offline';
import { StrictMode } from 'react';
import { createRoot } from 'react-dom/client';
import { Board } from './board';

declare const CLUSTER: { name: string; urls: string[]; teams: [user: string, team: string][] };

const page = createRoot(document.getElementById('page')!);
const query = new URLSearchParams(location.search);
const user = query.get('user') ?? '';
const team = new Map(CLUSTER.teams).get(user);
const url = CLUSTER.urls[Number(query.get('site')) - 1];

// The switch "Work offline" makes all requests fail. A real page needs no `fetch` of its own.
let network = new AbortController();
const switchedFetch: typeof fetch = (resource, init) => {
    return fetch(resource, { ...init, signal: AbortSignal.any([init!.signal!, network.signal]) });
};

function setOffline(isOffline: boolean) {
    if (isOffline) network.abort();
    else network = new AbortController();
}

async function token() {
    const response = await fetch(`/token/${user}`, { method: 'POST' });
    if (!response.ok) throw new Error(`the login failed with status ${response.status}`);
    return response.text();
}

function Login() {
    return (
        <form className="login">
            <h1>Field jobs</h1>
            <p>Open two windows, as Ada and as Bob. Work offline in both, edit the same job, and reconnect.</p>
            <select name="user" aria-label="User">
                {CLUSTER.teams.map(([name, team]) => <option key={name} value={name}>{name}, team {team}</option>)}
            </select>
            <select name="site" aria-label="Site">
                {CLUSTER.urls.map((_, index) => <option key={index} value={index + 1}>Site {index + 1}</option>)}
            </select>
            <button className="primary">Log in</button>
        </form>
    );
}

async function start() {
    if (!team || !url) return page.render(<Login />);
    const store = await openStore(connect(url, { token, fetch: switchedFetch }), { user, name: CLUSTER.name });
    page.render(<StrictMode><Board store={store} user={user} team={team} setOffline={setOffline} /></StrictMode>);
}

// An edit fails if the schema forbids it, or the device cannot store it.
addEventListener('unhandledrejection', (event) => alert(event.reason.message));
navigator.serviceWorker?.register('/worker.js').catch(console.warn);
void start();
