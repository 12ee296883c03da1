// The part of noVNC's interface that is used.

declare module "@novnc/novnc" {
  export default class RFB extends EventTarget {
    constructor(parent: HTMLElement, channel: object);
    scaleViewport: boolean;
    viewOnly: boolean;
    focus(): void;
    disconnect(): void;
  }
}
