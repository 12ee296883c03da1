// Connects a terminal to a command. Loaded on first use, because it is larger than everything else.

import { FitAddon } from "@xterm/addon-fit";
import { Terminal } from "@xterm/xterm";
import { Command } from "../api/command";

/** Stands in for the `<style>` elements of xterm.js: see build.js. */
class AdoptedStyle extends HTMLElement {
  private sheet = new CSSStyleSheet();

  set textContent(rules: string) {
    this.sheet.replaceSync(rules);
  }
  connectedCallback() {
    document.adoptedStyleSheets.push(this.sheet);
  }
  disconnectedCallback() {
    document.adoptedStyleSheets = document.adoptedStyleSheets.filter((sheet) => sheet !== this.sheet);
  }
}
customElements.define("adopted-style", AdoptedStyle);

/** Returns the exit code. The terminal stays until `signal` is aborted. */
export function attach(parent: HTMLElement, words: string[], signal: AbortSignal): Promise<number> {
  signal.throwIfAborted();
  const { fontFamily, backgroundColor: background } = getComputedStyle(parent);
  const terminal = new Terminal({
    fontFamily,
    fontSize: 14,
    theme: { background },
    scrollback: 5000,
    screenReaderMode: true,
    minimumContrastRatio: 4.5,
    // Nodes must not be able to send the browser elsewhere.
    linkHandler: { activate() {} },
  });
  const fit = new FitAddon();
  terminal.loadAddon(fit);
  terminal.open(parent);
  fit.fit();
  terminal.focus();
  terminal.attachCustomKeyEventHandler((event) => !(event.shiftKey && event.key === "Tab"));
  const size = () => ({ columns: terminal.cols, rows: terminal.rows });
  const write = (text: string) => terminal.write(text);
  const command = new Command({ words }, { terminal: size(), stdout: write, stderr: write });
  terminal.onData(command.type);
  terminal.onResize(() => command.resize(size()));
  const resizing = new ResizeObserver(() => fit.fit());
  resizing.observe(parent);
  signal.addEventListener("abort", () => {
    resizing.disconnect();
    command.close();
    terminal.dispose();
  });
  return command.exit;
}
