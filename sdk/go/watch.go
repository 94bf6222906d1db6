package courant

import (
	"context"
	"errors"
	"time"

	"example.com/courant/internal/wire"
)

const (
	// watchTick is the shortest interval between two checks for a frozen node.
	watchTick = 2 * time.Second
	// The silent ticks after which the client pings the node, probes it, and leaves it.
	pingTicks, probeTicks, frozenTicks = 2, 3, 5
)

// watch closes a connection whose node ignores both a ping and a new connection. The ping alone is
// not proof, because it can wait behind messages that the broker has no capacity for. Ticks are
// counted, in case this process was paused.
func (d dialer) watch(c *conn, token string) {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	for {
		select {
		case <-c.done:
			return
		case <-time.After(max(watchTick, d.readTimeout/15)):
		}
		switch c.silentTicks.Add(1) {
		case pingTicks:
			c.send(wire.AppendPing, func(reply) bool { return true })
		case probeTicks:
			go d.probe(ctx, c, token)
		case frozenTicks:
			c.close(errors.New("the node responds neither to a ping nor to a new connection"))
		}
	}
}

func (d dialer) probe(ctx context.Context, c *conn, token string) {
	d.receive = func(*conn, byte, []byte) error { return nil }
	other, err := d.dialOne(ctx, c.address, token)
	if err == nil || errors.As(err, new(*Error)) {
		c.silentTicks.Store(0)
	}
	if err == nil {
		other.quit()
	}
}
