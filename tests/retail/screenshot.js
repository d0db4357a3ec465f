// Writes docs/retail.png: three shops that sell while one of them is cut off.
// Run `.ci/retail --screenshot BINARY`.

import { fileURLToPath } from 'node:url';
import { launch } from '../console/browser.js';
import { Demo, openShops } from './demo.js';

const demo = new Demo();
const browser = await launch();
try {
    await demo.start();
    const page = await browser.newPage({ viewport: { width: 1120, height: 600 } });
    const [north, centre, south] = await openShops(page, demo);
    await south.cutOff();
    await north.sell('Gift wrap', { Honey: 2, Teapot: 1 });
    await centre.sell('Collect at noon', { Coffee: 6, Honey: 1 });
    await south.sell('Deliver on Friday', { Coffee: 2, Teapot: 1 });
    await centre.discount('Collect at noon');
    await centre.section.getByText('changed €').waitFor();
    await north.pay('Gift wrap');
    await north.pack('Gift wrap', 'Honey');
    await north.order('Gift wrap').getByText('Packed').waitFor();
    await north.section.getByText('packed honey').waitFor();
    for (const till of [north, centre]) await till.expectStock('34 left', '22 left', '2 left');
    await south.expectStock('38 left', '25 left', '2 left');
    const path = fileURLToPath(new URL('../../docs/retail.png', import.meta.url));
    await page.screenshot({ path, fullPage: true });
    console.log(`Wrote ${path}`);
} finally {
    await Promise.all([browser.close(), demo.stop()]);
}
