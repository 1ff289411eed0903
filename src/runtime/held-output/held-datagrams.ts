import type { Socket } from 'node:dgram';
import process from 'node:process';
import type { Hold, TakeHold } from './hold.ts';

/** Maximum number of held datagrams. Further ones are dropped, as by a full network. */
const maxDatagrams = 1_000;

/** Holds the datagrams of each UDP socket of this thread. Errors of a held one go to its callback, if it has any. */
export function holdDatagrams(takeHold: TakeHold): void {
  const { prototype } = process.getBuiltinModule('node:dgram').Socket;
  const { send } = prototype;
  let heldCount = 0;
  prototype.send = function (this: Socket, ...parameters: unknown[]): void {
    const hold = takeHold();
    if (hold === undefined) {
      Reflect.apply(send, this, parameters);
    } else if (heldCount >= maxDatagrams) {
      fail(parameters, new Error(`more than ${maxDatagrams} datagrams wait at the output gate`));
    } else {
      heldCount += 1;
      hold.listeners.add(() => {
        heldCount -= 1;
        settle(hold, parameters, () => Reflect.apply(send, this, parameters));
      });
    }
  };
}

function settle({ state }: Hold, parameters: readonly unknown[], send: () => void): void {
  try {
    return state === 'released' ? send() : fail(parameters, state);
  } catch (error) {
    fail(parameters, error);
  }
}

function fail(parameters: readonly unknown[], error: unknown): void {
  const callback = parameters.findLast((parameter) => typeof parameter === 'function');
  if (callback !== undefined) {
    process.nextTick(callback, error);
  }
}
