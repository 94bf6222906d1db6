package courant_test

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"math"
	"reflect"
	"testing"
	"time"

	"example.com/courant"
)

// recorder stands in for a transaction, because the standard library has no database driver.
type recorder struct {
	query string
	args  []any
	rows  int64
}

func (r *recorder) ExecContext(_ context.Context, query string, args ...any) (sql.Result, error) {
	r.query, r.args = query, args
	return driver.RowsAffected(r.rows), nil
}

func (r *recorder) expect(t *testing.T, query string, args ...any) {
	t.Helper()
	if r.query != query || !reflect.DeepEqual(r.args, args) {
		t.Errorf("executed %s with %#v", r.query, r.args)
	}
}

func TestTheOutboxPassesValuesAsParameters(t *testing.T) {
	var tx recorder
	ctx := courant.WithTrace(context.Background(), "00-a-b-01", "")
	at := time.Date(2030, 1, 1, 1, 0, 0, 7e6, time.FixedZone("", 7200))
	check(t, courant.Outbox(&tx, courant.PostgreSQL, courant.InTable("app.events")).Publish(
		ctx, "exchange:it's", []int{17}, courant.RoutingKey("a'b"), courant.Priority(3),
		courant.Header("raw", []byte{0xff}), courant.Header("max", math.Inf(1)),
		courant.Ordering("o"), courant.Dedup("d"), courant.TTL(time.Second), courant.DeliverAt(at),
	))
	tx.expect(t, `INSERT INTO "app"."events" (destination, routing_key, payload_bytes, `+
		`content_type, headers, ordering_key, priority, deliver_at, ttl_ms, dedup_key) `+
		`VALUES ($1, $2, $3, $4, $5, $6, $7, $8::text::timestamptz, $9, $10)`,
		"exchange:it's", "a'b", []byte("[17]"), "application/json",
		`{"raw":{"base64":"/w=="},"max":{"float":"inf"},"traceparent":"00-a-b-01"}`,
		"o", int64(3), "2029-12-31 23:00:00.007+00", int64(1000), "d")

	check(t, courant.Outbox(&tx, courant.MySQL).Publish(context.Background(), "queue:q", []byte{}))
	tx.expect(t, "INSERT INTO `courant_outbox` (destination) VALUES (?)", "queue:q")
}

func TestTheOutboxRejectsWhatItCannotStore(t *testing.T) {
	var tx recorder
	ctx, outbox := context.Background(), courant.Outbox(&tx, courant.SQLite)
	failures := []error{
		courant.Outbox(&tx, 0).Publish(ctx, "queue:q", ""),
		outbox.Publish(ctx, "q", ""),
		outbox.Publish(ctx, "topic:t", "", courant.RoutingKey("k")),
		outbox.Publish(ctx, "queue:q", "", courant.Transient()),
		outbox.Publish(ctx, "queue:q", "", courant.Dedup("\xff")),
		outbox.Publish(ctx, "queue:q", "", courant.WithProperties(courant.Properties{AppID: "a"})),
		errorOf(courant.Inbox(ctx, &tx, courant.SQLite, &text{})),
	}
	for _, name := range []string{"", "a b", `a"b`, "1a", "a.", "a.b.c", "a\n"} {
		named := courant.Outbox(&tx, courant.SQLite, courant.InTable(name))
		failures = append(failures, named.Publish(ctx, "queue:q", ""))
	}
	for i, err := range failures {
		if !errors.Is(err, courant.ErrInvalid) || tx.query != "" {
			t.Errorf("case %d returned %v and executed %q", i, err, tx.query)
		}
	}
}

func TestTheInboxRecordsTheQueueOfASubscriber(t *testing.T) {
	ctx, _, c := start(t)
	check(t, c.DeclareTopic(ctx, "t"), c.DeclareSubscriber(ctx, "t", "s", courant.QueueSettings{}))
	confirm, err := c.Publish(ctx, "topic:t", "x")
	check(t, err)
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	var tx recorder
	check(t, courant.Work(ctx, c, "topic:t", func(ctx context.Context, m *text) error {
		defer stop()
		for tx.rows = range 2 {
			isNew, err := courant.Inbox(ctx, &tx, courant.MySQL, m)
			if err != nil || isNew != (tx.rows == 1) {
				t.Errorf("%d rows gave %v and %v", tx.rows, isNew, err)
			}
		}
		return nil
	}, courant.Subscriber("s")))
	tx.expect(t, "INSERT IGNORE INTO `courant_inbox` (queue, message_id) VALUES (?, ?)",
		"t/s", confirm.ID.String())
}

func TestAFunctionStandsForATransaction(t *testing.T) {
	for rows, want := range []bool{false, true} {
		tx := courant.ExecFunc(func(context.Context, string, ...any) (int64, error) {
			return int64(rows), nil
		})
		isNew, err := courant.InboxID(context.Background(), tx, courant.PostgreSQL, "q", "1")
		if check(t, err); isNew != want {
			t.Errorf("got %v for %d rows", isNew, rows)
		}
	}
}
