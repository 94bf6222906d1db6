package wire

import (
	"bytes"
	"encoding/hex"
	"encoding/json"
	"os"
	"reflect"
	"slices"
	"testing"
	"time"
)

// blob is a byte string of a vector: text, or an object with hexadecimal digits.
type blob string

func (b *blob) UnmarshalJSON(data []byte) error {
	if data[0] == '"' {
		return json.Unmarshal(data, (*string)(b))
	}
	var object struct{ Hex string }
	if err := json.Unmarshal(data, &object); err != nil {
		return err
	}
	raw, err := hex.DecodeString(object.Hex)
	*b = blob(raw)
	return err
}

// fields has the fields of all frames and of their parts.
type fields struct {
	Req, Sub, Index, Count, Queues                 uint32
	Shard, Attempt                                 uint16
	Number, Lease, MS, Visibility                  uint64
	CreditBytes                                    uint64 `json:"credit_bytes"`
	Credit                                         *uint32
	Transient, Mandatory, Synced, Upto, Auto, Live bool
	Fallback, Duplicate, Suspect, Worker           bool
	HasProperties                                  bool `json:"has_properties"`
	Level, Kind, Name, Key, Subscriber, Verdict    string
	Reason, Exchange, Closes, Retry, Sentence      string
	Payload, Object, Frames                        blob
	Destination, Handle, ID, More                  *fields
	Messages, Handles, Entries, Deliveries         []fields
	Properties                                     []map[string]json.RawMessage
}

func each(t *testing.T, name string, check func(f fields, frame []byte) bool) {
	t.Helper()
	var file struct {
		Cases []struct {
			What   string
			Fields fields
			Bytes  [][2]string
		}
	}
	path := "../../../../crates/wire/tests/vectors/" + name + ".json"
	if err := json.Unmarshal(must(os.ReadFile(path)), &file); err != nil || len(file.Cases) == 0 {
		t.Fatal(name, err)
	}
	for _, c := range file.Cases {
		var frame []byte
		for _, piece := range c.Bytes {
			frame = append(frame, must(hex.DecodeString(piece[0]))...)
		}
		if !check(c.Fields, frame) {
			t.Errorf("%s: %s", name, c.What)
		}
	}
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func parse[T any](data json.RawMessage) (value T) {
	return must(value, json.Unmarshal(data, &value))
}

func code(word string, words ...string) byte { return byte(slices.Index(words, word)) }

func bits(flags ...bool) (b byte) {
	for i, set := range flags {
		if set {
			b |= 1 << i
		}
	}
	return b
}

func (f fields) destination() Destination {
	d := f.Destination
	return Destination{code(d.Kind, "", "queue", "topic", "exchange"), d.Name, d.Key}
}

func (f fields) handle() Handle {
	return Handle(be.AppendUint64(be.AppendUint64(be.AppendUint16(nil, f.Shard), f.Number), f.Lease))
}

func (f fields) properties() (b []byte) {
	for _, property := range f.Properties {
		for name, value := range property {
			switch tag := code(name, "", "content_type", "content_encoding", "header",
				"correlation_id", "reply_to", "timestamp", "app_id", "user_id", "time_to_live"); tag {
			case TagHeader:
				b = appendVectorHeader(b, parse[map[string]json.RawMessage](value))
			case TagTimestamp, TagTTL:
				b = AppendNumber(b, tag, parse[uint64](value))
			default:
				b = AppendProperty(b, tag, string(parse[blob](value)))
			}
		}
	}
	return b
}

func appendVectorHeader(b []byte, header map[string]json.RawMessage) []byte {
	var value any
	switch raw := header["value"]; parse[string](header["type"]) {
	case "bool", "float", "text":
		value = parse[any](raw)
	case "int":
		value = parse[int64](raw)
	case "bytes":
		value = []byte(parse[blob](raw))
	case "time":
		value = time.UnixMilli(parse[int64](raw))
	}
	return must(AppendHeader(b, parse[string](header["name"]), value))
}

func TestClientVectors(t *testing.T) {
	for name, encode := range map[string]func(f fields) []byte{
		"connect":     func(f fields) []byte { return AppendConnect(nil, f.Req, []byte(f.Object)) },
		"admin":       func(f fields) []byte { return AppendAdmin(nil, f.Req, []byte(f.Object)) },
		"commit":      func(f fields) []byte { return AppendCommit(nil, f.Req, []byte(f.Frames)) },
		"unsubscribe": func(f fields) []byte { return AppendUnsubscribe(nil, f.Req, f.Sub) },
		"ping":        func(f fields) []byte { return AppendPing(nil, f.Req) },
		"pong":        func(fields) []byte { return AppendPong(nil) },
		"quit":        func(f fields) []byte { return AppendQuit(nil, f.Req) },
		"publish": func(f fields) []byte {
			flags := bits(f.Transient, f.Mandatory, f.Level == "written",
				f.Level == "memory", f.HasProperties)
			b := BeginPublish(nil, f.Req, flags, f.destination())
			for _, m := range f.Messages {
				b = AppendMessage(b, flags, m.properties(), []byte(m.Payload))
			}
			return End(b, 0)
		},
		"subscribe": func(f fields) []byte {
			s := Subscription{
				Number: f.Sub, Flags: bits(f.Auto, f.Live, f.Credit != nil), From: f.destination(),
				Subscriber: f.Subscriber, PrefetchBytes: f.CreditBytes, VisibilityMS: f.Visibility,
			}
			if f.Worker {
				s.Flags |= Worker
			}
			if f.Credit != nil {
				s.Prefetch = *f.Credit
			}
			return AppendSubscribe(nil, f.Req, s)
		},
		"settle": func(f fields) []byte {
			var handles []Handle
			for _, h := range f.Handles {
				handles = append(handles, h.handle())
			}
			action := code(f.Verdict, "", "ack", "nack", "reject", "extend", "snooze")
			v := Verdict{action, bits(f.Synced, f.Upto, false, f.Fallback), f.MS, f.Reason}
			return AppendSettle(nil, f.Req, v, handles...)
		},
	} {
		each(t, "client-"+name, func(f fields, frame []byte) bool {
			return bytes.Equal(encode(f), frame)
		})
	}
}

func (f fields) matches(d Delivery, payload blob) bool {
	return string(d.Exchange) == f.Exchange && string(d.Key) == f.Key &&
		bytes.Equal(d.Properties, f.properties()) && blob(d.Payload) == payload
}

func TestServerVectors(t *testing.T) {
	each(t, "server-ok", func(f fields, frame []byte) bool {
		ok := must(ParseOK(frame[HeadSize:]))
		return frame[0] == FrameOK && ok.Req == f.Req && ok.Count == f.Count
	})
	each(t, "server-refused", func(f fields, frame []byte) bool {
		return frame[0] == FrameRefused && must(ParseRefused(frame[HeadSize:])) == Refused{
			f.Req, f.Index, f.Count, uint16(f.Number),
			code(f.Closes, "nothing", "session", "connection"),
			code(f.Retry, "never", "changed", "later"), f.Name, f.Sentence,
		}
	})
	each(t, "server-cancel", func(f fields, frame []byte) bool {
		sub, reason, err := ParseCancel(frame[HeadSize:])
		return frame[0] == FrameCancel && err == nil && sub == f.Sub && reason == f.Reason
	})
	each(t, "server-confirm", func(f fields, frame []byte) bool {
		var got, want []Confirm
		for _, e := range f.Entries {
			level := code(e.Level, "committed", "written", "memory")
			c := Confirm{e.Req, e.Index, e.Count, level, e.Duplicate, e.Queues, 0, 0}
			if e.ID != nil {
				c.Shard, c.Number = e.ID.Shard, e.ID.Number
			}
			want = append(want, c)
		}
		err := ParseConfirms(frame[HeadSize:], func(c Confirm) { got = append(got, c) })
		return frame[0] == FrameConfirm && err == nil && reflect.DeepEqual(got, want)
	})
	each(t, "server-deliver", func(f fields, frame []byte) bool {
		var got []Delivery
		err := ParseDeliveries(frame[HeadSize:], func(d Delivery) { got = append(got, d) })
		return err == nil && slices.EqualFunc(got, f.Deliveries, func(d Delivery, f fields) bool {
			if f.More == nil {
				f.More = &fields{}
			}
			return d.Handle == f.Handle.handle() && d.Attempt == f.Attempt &&
				d.Suspect == f.Suspect && f.More.matches(d, f.Payload)
		})
	})
	for _, name := range []string{"server-live", "server-live-with-more"} {
		each(t, name, func(f fields, frame []byte) bool {
			sub, d, err := ParseLive(frame[0], frame[HeadSize:])
			return err == nil && sub == f.Sub && f.matches(d, f.Payload)
		})
	}
}

func TestATruncatedDeliveryIsAnError(t *testing.T) {
	each(t, "server-deliver", func(_ fields, frame []byte) bool {
		return ParseDeliveries(frame[HeadSize:len(frame)-1], func(Delivery) {}) != nil
	})
}
