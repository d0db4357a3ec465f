// nginx with the configuration of the manual.

import { spawn } from 'node:child_process';
import { existsSync } from 'node:fs';
import { writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { eventually, run, stop } from './cluster.js';

/** Starts nginx in front of the first node. Returns its `url`, the path of its `certificate`, and `stop`. */
export async function startNginx({ directory, basePort, urls }) {
    const address = `127.0.0.1:${basePort + 6}`;
    const subject = '-subj /CN=db -addext subjectAltName=IP:127.0.0.1';
    const request = `req -x509 -newkey rsa:2048 -nodes ${subject} -keyout db.key -out db.pem`;
    await run('openssl', request.split(' '), { cwd: directory });
    const printBlock = ['tests/manual/page.py', 'docs/clients/http.md', 'nginx', '--number=1'];
    const { stdout } = await run('python3', printBlock, { cwd: process.env.POLYARCH_REPOSITORY });
    const block = stdout
        .replace('listen 443', `listen ${address}`)
        .replace('http://127.0.0.1:7405', urls[0])
        .replaceAll('/etc/nginx/', '');
    const paths = ['client_body', 'proxy', 'fastcgi', 'uwsgi', 'scgi'].map((name) => `${name}_temp_path temp;`);
    const main = 'daemon off; master_process off; pid nginx.pid; error_log stderr; events {}';
    await writeFile(join(directory, 'nginx.conf'), `${main} http { access_log off; ${paths.join(' ')} ${block} }`);
    const env = { ...process.env, PATH: `${process.env.PATH}:/usr/sbin` };
    const nginx = spawn('nginx', ['-p', directory, '-c', 'nginx.conf'], { env, stdio: ['ignore', 'ignore', 2] });
    // nginx writes this file after it has bound its port.
    await eventually(() => existsSync(join(directory, 'nginx.pid')), true);
    return { url: `https://${address}`, certificate: join(directory, 'db.pem'), stop: () => stop(nginx, 'SIGKILL') };
}
