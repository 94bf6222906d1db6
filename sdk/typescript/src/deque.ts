/** A FIFO queue whose `shift` takes constant time at any length, unlike an array's. */
export class Deque<T> {
  #items: (T | undefined)[] = [];
  #head = 0;

  get length(): number {
    return this.#items.length - this.#head;
  }

  push(item: T): void {
    this.#items.push(item);
  }

  peek(): T | undefined {
    return this.#items[this.#head];
  }

  shift(): T | undefined {
    if (this.#head === this.#items.length) return undefined;
    const item = this.#items[this.#head];
    this.#items[this.#head++] = undefined;
    if (this.#head >= 1024 && this.#head * 2 >= this.#items.length) {
      this.#items = this.#items.slice(this.#head);
      this.#head = 0;
    }
    return item;
  }

  /** Returns the items, or at most `limit` of the newest. */
  toArray(limit = this.length): T[] {
    return this.#items.slice(Math.max(this.#head, this.#items.length - limit)) as T[];
  }

  /** Replaces the contents, and returns what they were. */
  replace(items: T[] = []): T[] {
    const previous = this.toArray();
    this.#items = items;
    this.#head = 0;
    return previous;
  }
}
