// Users of the recipe `jupyterhub` sign in, run notebooks as jobs of Slurm, and lose their access.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { readFileSync } from "node:fs";
import { availableParallelism } from "node:os";
import { setTimeout as pause } from "node:timers/promises";
import { muster, musterWithInput, parameters, press, root, see, start, test, write } from "./support.js";

const [port] = parameters;
const cpus = Math.min(2, availableParallelism());
const hub = `https://other-site.test:${port}`;

const on = (node, script) => musterWithInput(script, "exec", node, "--", "sh", "-e");
const refusal = (node, script) => on(node, `if (${script}) 2>&1; then exit 1; fi`);

function createKey(name) {
  execFileSync("ssh-keygen", ["-q", "-t", "ed25519", "-N", "", "-C", name, "-f", `${root}/${name}`]);
  return readFileSync(`${root}/${name}.pub`, "utf8").trim();
}

const keys = Object.fromEntries(["anna", "laptop", "ben", "cleo"].map((name) => [name, createKey(name)]));
const users = {
  anna: { name: "anna", uid: 2001, ssh_authorized_keys: [keys.anna, keys.laptop] },
  ben: { name: "ben", uid: 2002, ssh_authorized_keys: [keys.ben] },
  cleo: { name: "cleo", uid: 2003, ssh_authorized_keys: [keys.cleo] },
};
const vars = { host: "other-site.test", port: Number(port), partitions: [{ name: "debug", max_time: "4:00:00" }] };

function up() {
  const groups = {
    head: { recipe: ["slurm/head", "jupyterhub/hub"], image: "debian-12" },
    compute: { recipe: ["slurm/compute", "jupyterhub/compute"], image: "debian-12" },
  };
  const file = { cluster: "lab", vars: { ...vars, users: Object.values(users) }, groups };
  write("cluster.yaml", JSON.stringify(file));
  return muster("up", "--yes");
}

async function eventually(what, holds) {
  for (const end = Date.now() + 120_000; !(await holds()); await pause(1000)) assert(Date.now() < end, what);
}

/** The user logs in to the head with a key. */
async function askForLink(name) {
  await on("compute-1", `umask 077; cat > /root/key <<'END'\n${readFileSync(`${root}/${name}`)}END\n`);
  return on(
    "compute-1",
    `ssh -n -i /root/key -o BatchMode=yes -o StrictHostKeyChecking=accept-new ${name}@head-1 notebook-link`,
  );
}

async function open(browser, url) {
  const context = await browser.newContext({ ignoreHTTPSErrors: true });
  context.setDefaultTimeout(180_000);
  const page = await context.newPage();
  // JupyterLab asks before a reload.
  page.on("dialog", (dialog) => dialog.accept());
  await page.goto(url);
  return page;
}

async function signIn(page, name) {
  const link = await askForLink(name);
  await page.goto(link);
  await press(page, `Sign in as ${name}`);
  await page.waitForURL((url) => !url.pathname.includes("sign-in"));
  return link;
}

async function request(page, answers) {
  await page.goto(`${hub}/hub/spawn`);
  for (const [label, number] of Object.entries(answers)) await page.getByLabel(label).fill(`${number}`);
  await press(page, "Start");
}

const waitForKernel = (page) => page.getByText(/\| Idle$/).waitFor();

/** Runs code in the empty cell at the end of the notebook. */
async function runCell(page, code, output) {
  await page.locator(".jp-Notebook .cm-content").last().click();
  await page.keyboard.insertText(code);
  await page.keyboard.press("Shift+Enter");
  await see(page.locator(".jp-OutputArea"), output);
}

async function isSignedOut(page, name) {
  const tab = await page.context().newPage();
  await tab.goto(`${hub}/user/${name}/lab`, { waitUntil: "commit" });
  const url = tab.url();
  await tab.close();
  return url.startsWith(`${hub}/hub/login`);
}

const jobsOf = (name) => on("head-1", `squeue --noheader --user=${name} --format='%i %T %N %l %c %m'`);

await test(async (browser) => {
  await muster("ca", "create", "jupyterhub");
  await up();
  await start(["forward", "head-1", `${port}:${port}`]).firstLine;

  console.log("only a link signs in, and only once");
  const anna = await open(browser, hub);
  await see(anna, "notebook-link");
  const used = await signIn(anna, "anna");
  const ben = await open(browser, used);
  await see(ben, "has been used or has expired");
  assert.match(await refusal("head-1", "notebook-link"), /root is an account of the system/);
  await signIn(ben, "ben");

  console.log("a failed start shows its cause, and leaves no job");
  await request(ben, { GPUs: 1 });
  await see(ben, /Invalid generic resource|Requested node configuration/);
  await request(ben, { Hours: 5 });
  // Slurm gives either reason, depending on which of its schedulers has seen the job.
  await see(ben, /as it was requested: Partition(TimeLimit|Config)/);
  await eventually("the waiting job is cancelled", async () => (await jobsOf("ben")) === "");
  await on("head-1", `runuser -u ben -- sh -c 'echo "echo broken profile; exit 3" > ~/.bash_profile'`);
  await request(ben, {});
  await see(ben, "broken profile");

  console.log("a cell runs on the compute node, and writes to the shared home");
  await request(anna, { CPUs: cpus, Memory: 1, Hours: 3 });
  await anna.locator(".jp-LauncherCard[data-category=Notebook]").first().click();
  const code = "import os; kept = 41; print('wrote', open('result', 'w').write(os.uname().nodename), flush=True)";
  await waitForKernel(anna);
  await runCell(anna, code, "wrote 9");
  assert.equal(await on("head-1", "stat -c %U /home/anna/result; cat /home/anna/result"), "anna\ncompute-1");
  const job = await jobsOf("anna");
  assert.equal(job.replace(/^\d+ /, ""), `RUNNING compute-1 3:00:00 ${cpus} 1G`);

  console.log("another user can open it neither in the browser nor from a node");
  for (const path of ["lab/tree/Untitled.ipynb", "files/result"]) {
    const answer = await ben.goto(`${hub}/user/anna/${path}`);
    assert([403, 404].includes(answer.status()), `${path}: ${answer.status()}`);
    assert(ben.url().startsWith(`${hub}/hub/user/anna/`), `the proxy has let ben through to ${ben.url()}`);
  }
  const listening = await on("compute-1", "ss -Hltne | grep uid:2001 | awk '{ print $4 }'");
  const [, notebookPort] = listening.match(/^0\.0\.0\.0:(\d+)$/m);
  const direct = `runuser -u ben -- curl -sSk https://compute-1:${notebookPort}/user/anna/api`;
  assert.match(await refusal("head-1", direct), /certificate required|reset by peer|Empty reply|Broken pipe/);
  assert.match(await on("compute-1", "cat /tmp/jupyter-*/kernel-*.json"), /"transport": "ipc"/);

  console.log("the kernel outlasts an edit, and a restart of the hub while Slurm is down");
  vars.max_hours = 12;
  await up();
  await ben.goto(`${hub}/hub/spawn`);
  assert.equal(await ben.getByLabel("Hours").getAttribute("max"), "12");
  await runCell(anna, "print('kept', kept + 1)", "kept 42");
  await on("head-1", "systemctl stop slurmctld; systemctl restart jupyterhub jupyterhub-proxy");
  const hasAsked = "journalctl -u jupyterhub | grep 'Cannot ask Slurm' || true";
  await eventually("the hub has asked Slurm", () => on("head-1", hasAsked));
  await on("head-1", "systemctl start slurmctld");
  await anna.reload();
  await waitForKernel(anna);
  await runCell(anna, "print('kept', kept + 2)", "kept 43");
  assert.equal(await jobsOf("anna"), job);

  console.log("it also outlasts a time in which its account cannot be found");
  await on("head-1", "sed -i 's/^anna:/hidden-anna:/' /etc/passwd");
  const hasMissed = "journalctl -u jupyterhub | grep 'the account anna cannot be found' || true";
  await eventually("the hub has missed the account", () => on("head-1", hasMissed));
  await on("head-1", "sed -i 's/^hidden-anna:/anna:/' /etc/passwd");

  console.log("signing everybody out closes open notebooks");
  const connections = `ss -Htn state established 'sport = :${notebookPort}'`;
  const reopen = async () => {
    await signIn(anna, "anna");
    await anna.goto(`${hub}/user/anna/lab/tree/Untitled.ipynb`);
    await waitForKernel(anna);
  };
  await reopen();
  await on("head-1", "systemctl stop jupyterhub; rm /var/lib/jupyterhub/sessions.json; systemctl start jupyterhub");
  await eventually("the notebook is disconnected", async () => (await on("compute-1", connections)) === "");
  await reopen();
  await runCell(anna, "print('kept', kept + 3)", "kept 44");
  await signIn(ben, "ben");

  console.log("a removed key or user ends the session, and the job goes on");
  const cleo = await open(browser, hub);
  await signIn(cleo, "cleo");
  const unused = await askForLink("ben");
  users.anna.ssh_authorized_keys = [keys.anna];
  delete users.ben;
  await up();
  await eventually("anna is signed out", () => isSignedOut(anna, "anna"));
  await eventually("ben is signed out", () => isSignedOut(ben, "ben"));
  assert(!(await isSignedOut(cleo, "cleo")));
  await eventually("the open notebook is disconnected", async () => (await on("compute-1", connections)) === "");
  await ben.goto(unused);
  await press(ben, "Sign in as ben");
  await see(ben, "the account ben has expired");
  const again = await open(browser, hub);
  await signIn(again, "anna");
  await again.goto(`${hub}/user/anna/api/kernels`);
  await see(again, "python3");
  assert(await isSignedOut(anna, "anna"), "the former browser stays out");
  assert.equal(await jobsOf("anna"), job);

  console.log("so does `muster access end`");
  await muster("access", "end", "cleo", "--yes");
  await eventually("cleo is signed out", () => isSignedOut(cleo, "cleo"));

  console.log("a stopped notebook leaves no job and no key, even if Slurm is down at first");
  // The button works only when the page's scripts have arrived.
  await again.goto(`${hub}/hub/home`, { waitUntil: "networkidle" });
  await on("head-1", "systemctl stop slurmctld");
  await again.getByText("Stop My Server").click();
  const hasTried = "journalctl -u jupyterhub | grep 'Cannot cancel job' || true";
  await eventually("the hub has tried to cancel the job", () => on("head-1", hasTried));
  await on("head-1", "systemctl start slurmctld");
  await eventually("the job has ended", async () => (await jobsOf("anna")) === "");
  assert.equal(await on("compute-1", "find /tmp -name 'jupyter-*'"), "");
});
