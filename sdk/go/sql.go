package courant

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"fmt"
	"log/slog"
	"math"
	"regexp"
	"strings"
	"sync"
	"time"
	"unicode/utf8"

	"example.com/courant/internal/wire"
)

// A Dialect is the SQL dialect of a database, which database/sql does not reveal.
type Dialect uint8

// The dialects.
const (
	SQLite     Dialect = iota + 1 // SQLite and libSQL.
	PostgreSQL                    // PostgreSQL.
	MySQL                         // MySQL and MariaDB.
)

// An Execer runs SQL statements. It is normally the application's [*sql.Tx].
type Execer interface {
	ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error)
}

// An ExecFunc adapts the transaction of a library such as pgx to [Execer]. It runs a statement in
// the transaction, and returns the number of inserted rows.
type ExecFunc func(ctx context.Context, query string, args ...any) (rows int64, err error)

// ExecContext calls f.
func (f ExecFunc) ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error) {
	rows, err := f(ctx, query, args...)
	return driver.RowsAffected(rows), err
}

var warnOfPool = sync.OnceFunc(func() {
	slog.Warn("courant: the outbox or inbox was given a connection pool, so its row stays after " +
		"a rollback. Pass the transaction instead")
})

// An SQLOption configures [Outbox], [Inbox] and [InboxID].
type SQLOption func(*sqlTable)

// InTable uses the table NAME or SCHEMA.NAME, instead of courant_outbox or courant_inbox.
func InTable(name string) SQLOption { return func(t *sqlTable) { t.name = name } }

// ClientOptions applies [WithCodec] and [WithTracer] to an outbox. Other options have no effect.
func ClientOptions(options ...Option) SQLOption {
	return func(t *sqlTable) { t.options = append(t.options, options...) }
}

type sqlTable struct {
	tx      Execer
	dialect Dialect
	name    string
	options []Option
}

type column struct {
	name  string
	value any
}

var tablePattern = regexp.MustCompile(`^[A-Za-z_]\w{0,62}(\.[A-Za-z_]\w{0,62})?$`)

func newSQLTable(tx Execer, dialect Dialect, name string, options []SQLOption) sqlTable {
	if _, isPool := tx.(interface{ Stats() sql.DBStats }); isPool {
		warnOfPool()
	}
	t := sqlTable{tx: tx, dialect: dialect, name: name}
	for _, option := range options {
		option(&t)
	}
	return t
}

// insert omits the columns whose value is nil or "".
func (t *sqlTable) insert(
	ctx context.Context, verb string, columns []column, suffix string,
) (sql.Result, error) {
	if t.dialect < SQLite || t.dialect > MySQL {
		return nil, invalid("dialect: use SQLite, PostgreSQL or MySQL")
	}
	if !tablePattern.MatchString(t.name) {
		return nil, invalid("table name %q: use NAME or SCHEMA.NAME, each with 1 to 63 letters, "+
			"digits and underscores, and not starting with a digit", t.name)
	}
	var names, marks []string
	var values []any
	for _, c := range columns {
		if c.value == nil || c.value == "" {
			continue
		}
		mark := "?"
		if t.dialect == PostgreSQL {
			if mark = fmt.Sprintf("$%d", len(values)+1); c.name == "deliver_at" {
				mark += "::text::timestamptz"
			}
		}
		names, marks, values = append(names, c.name), append(marks, mark), append(values, c.value)
	}
	quote := `"`
	if t.dialect == MySQL {
		quote = "`"
	}
	table := quote + strings.Replace(t.name, ".", quote+"."+quote, 1) + quote
	statement := fmt.Sprintf("%s INTO %s (%s) VALUES (%s)%s",
		verb, table, strings.Join(names, ", "), strings.Join(marks, ", "), suffix)
	result, err := t.tx.ExecContext(ctx, statement, values...)
	if err != nil {
		return nil, fmt.Errorf("cannot insert into %s: %w", t.name, err)
	}
	return result, nil
}

// An OutboxWriter inserts messages into an outbox table. See [Outbox].
type OutboxWriter struct {
	table    sqlTable
	settings settings
}

// Outbox publishes through the application's own database transaction, without a connection to the
// broker. The broker's relay publishes each message exactly once if tx commits, and otherwise
// never. The command "courant sql schema URL --outbox" prints the definition of the table.
func Outbox(tx Execer, dialect Dialect, options ...SQLOption) *OutboxWriter {
	o := &OutboxWriter{table: newSQLTable(tx, dialect, "courant_outbox", options)}
	o.settings.codecs = defaultCodecs()
	for _, option := range o.table.options {
		option(&o.settings)
	}
	return o
}

// Publish inserts a message, which it encodes as [Client.Publish] does. A [Delay] starts now, by
// this machine's clock.
//
// The table cannot store [ConfirmAt], [Transient], or the properties ContentEncoding,
// CorrelationID, ReplyTo, AppID and Timestamp. The error for those matches [ErrInvalid].
func (o *OutboxWriter) Publish(
	ctx context.Context, to string, value any, options ...PublishOption,
) (err error) {
	var d draft
	for _, option := range options {
		option(&d)
	}
	if tracer := o.settings.tracer; tracer != nil {
		end := tracer.StartPublish(ctx, to, &d.Properties)
		defer func() { end(err) }()
	}
	d.Headers = inheritTrace(ctx, d.Headers)
	var m outgoing
	if err := m.encode(to, value, &d, o.settings.codecs); err != nil {
		return err
	}
	if d.Delay > 0 {
		d.DeliverAt = time.Now().Add(d.Delay)
	}
	if what := unstorable(&m, &d); what != "" {
		return invalid("message: the outbox cannot store %s. Remove it, or use Client.Publish", what)
	}
	properties, payload := wire.SplitMessage(m.data, m.flags)
	headers, err := headersJSON(properties)
	if err != nil {
		return err
	}
	zone := map[Dialect]string{PostgreSQL: "+00"}[o.table.dialect]
	deliverAt := d.DeliverAt.UTC().Format("2006-01-02 15:04:05.000") + zone
	_, err = o.table.insert(ctx, "INSERT", []column{
		{"destination", to},
		{"routing_key", d.key},
		{"payload_bytes", when(len(payload) > 0, payload)},
		{"content_type", d.ContentType},
		{"headers", headers},
		{"ordering_key", d.OrderingKey},
		{"priority", when(d.Priority > 0, int64(d.Priority))},
		{"deliver_at", when(d.DeliverAt.UnixMilli() > 0, deliverAt)},
		{"ttl_ms", when(d.TTL > 0, int64(milliseconds(d.TTL)))},
		{"dedup_key", d.DedupKey},
	}, "")
	return err
}

func when(isSet bool, value any) any {
	if isSet {
		return value
	}
	return nil
}

// unstorable describes a part of the message that has no column, or returns "".
func unstorable(m *outgoing, d *draft) string {
	keys := d.key + " " + d.OrderingKey + " " + d.DedupKey
	switch {
	case d.ContentEncoding != "" || d.CorrelationID != "" || d.ReplyTo != "" || d.AppID != "" ||
		!d.Timestamp.IsZero():
		return "ContentEncoding, CorrelationID, ReplyTo, AppID or Timestamp"
	case d.level != Committed || d.transient:
		return "ConfirmAt or Transient"
	case d.key != "" && m.to.Type != wire.Exchange:
		return "a routing key for a topic"
	case !utf8.ValidString(keys) || strings.Contains(keys, "\x00"):
		return "a key that is not UTF-8 or contains NUL"
	case d.DeliverAt.UTC().Year() > 9999:
		return "a delivery time after the year 9999"
	}
	return ""
}

// headersJSON returns the headers in the JSON form of an envelope, or "" if there are none.
func headersJSON(properties []byte) (string, error) {
	var parsed Properties
	if err := parsed.parse(properties); err != nil || len(parsed.Headers) == 0 {
		return "", err
	}
	for i, header := range parsed.Headers {
		parsed.Headers[i].Value = FormatJSON.headerValue(header.Value)
		if f, ok := header.Value.(float64); ok && (math.IsNaN(f) || math.IsInf(f, 0)) {
			name := map[string]string{"NaN": "NaN", "+Inf": "inf", "-Inf": "-inf"}[fmt.Sprint(f)]
			parsed.Headers[i].Value = Headers{{"float", name}}
		}
	}
	text, err := appendJSON(nil, parsed.Headers)
	return string(text), err
}

// Inbox records a message in the application's own transaction, and reports whether it is new. If
// it is not, an earlier transaction has handled it, and the handler should return nil. The message
// must come from a queue or a durable subscriber.
//
// The command "courant sql schema URL --inbox" prints the definition of the table.
func Inbox[T any](
	ctx context.Context, tx Execer, dialect Dialect, m *Message[T], options ...SQLOption,
) (isNew bool, err error) {
	if m.Queue() == "" {
		return false, invalid("message: the inbox needs one from a queue or a durable subscriber")
	}
	return InboxID(ctx, tx, dialect, m.Queue(), m.ID.String(), options...)
}

// InboxID is like [Inbox] for any ID, such as that of a [Webhook].
func InboxID(
	ctx context.Context, tx Execer, dialect Dialect, queue, id string, options ...SQLOption,
) (isNew bool, err error) {
	// INSERT IGNORE would truncate a longer value.
	if !isName(queue) || !isName(id) {
		return false, invalid("key: the inbox needs a queue name and an ID of 1 to 255 bytes each")
	}
	verb, suffix := "INSERT", " ON CONFLICT DO NOTHING"
	if dialect == MySQL {
		verb, suffix = "INSERT IGNORE", ""
	}
	table := newSQLTable(tx, dialect, "courant_inbox", options)
	result, err := table.insert(ctx, verb, []column{{"queue", queue}, {"message_id", id}}, suffix)
	if err != nil {
		return false, err
	}
	rows, err := result.RowsAffected()
	return rows > 0, err
}
