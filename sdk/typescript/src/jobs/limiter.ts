/** Limits the number of requests in flight. The others wait in order of arrival. */
export class Limiter {
  readonly #waiting = new Set<() => void>();
  #free: number;

  constructor(limit: number) {
    this.#free = limit;
  }

  /** Runs `task` when a slot is free. Returns a function that withdraws it if it has not begun. */
  add(task: () => Promise<void>): () => void {
    const release = () => {
      this.#free++;
      const [next] = this.#waiting;
      next?.();
    };
    const start = () => {
      this.#waiting.delete(start);
      this.#free--;
      task().then(release, release);
    };
    if (this.#free > 0) start();
    else this.#waiting.add(start);
    return () => this.#waiting.delete(start);
  }
}
