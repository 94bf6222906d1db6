package wire

import (
	"errors"
	"strings"
)

// The server's frames. A client ignores those that it does not know.
const (
	FrameOK           = 0x80
	FrameConfirm      = 0x81
	FrameDeliver      = 0x82
	FrameLive         = 0x83
	FrameLiveWithMore = 0x84
	FramePing         = 0x85
	FramePong         = 0x86
	FrameCancel       = 0x87
	FrameBlocked      = 0x89
	FrameUnblocked    = 0x8a
	FrameCanceled     = 0x8c
	FrameRefused      = 0x8f
)

// ErrMalformed means that a frame is shorter than its fields.
var ErrMalformed = errors.New("the data ends in the middle of a field")

// reader returns zero values after it has run out of bytes.
type reader struct {
	rest []byte
	err  error
}

func (r *reader) take(n uint64) []byte {
	if n > uint64(len(r.rest)) {
		r.rest, r.err = nil, ErrMalformed
		return nil
	}
	taken := r.rest[:n:n]
	r.rest = r.rest[n:]
	return taken
}

func (r *reader) uint(width uint64) (n uint64) {
	for _, b := range r.take(width) {
		n = n<<8 | uint64(b)
	}
	return n
}

func (r *reader) u8() byte        { return byte(r.uint(1)) }
func (r *reader) u16() uint16     { return uint16(r.uint(2)) }
func (r *reader) u32() uint32     { return uint32(r.uint(4)) }
func (r *reader) bytes8() []byte  { return r.take(r.uint(1)) }
func (r *reader) bytes32() []byte { return r.take(r.uint(4)) }

// OK is the reply to a command that succeeded.
type OK struct {
	Req   uint32
	Count uint32
	Rest  []byte
}

// ParseOK decodes the body of an OK frame.
func ParseOK(body []byte) (OK, error) {
	r := reader{rest: body}
	ok := OK{Req: r.u32(), Count: r.u32()}
	ok.Rest = r.rest
	return ok, r.err
}

// ParseFeatures returns the features that the rest of the OK to a CONNECT lists.
func ParseFeatures(rest []byte) []string {
	for _, field := range strings.Fields(string(rest)) {
		if list, ok := strings.CutPrefix(field, "features:"); ok {
			return strings.Split(list, ",")
		}
	}
	return nil
}

// ParsePong returns the request number in the body of a PONG frame.
func ParsePong(body []byte) (req uint32, err error) {
	r := reader{rest: body}
	req = r.u32()
	return req, r.err
}

// Confirm covers Count messages of a PUBLISH, starting at Index.
type Confirm struct {
	Req, Index, Count uint32
	Level             byte
	Duplicate         bool
	Queues            uint32
	Shard             uint16
	Number            uint64
}

// ParseConfirms calls yield for each entry in the body of a CONFIRM frame.
func ParseConfirms(body []byte, yield func(Confirm)) error {
	for r := (reader{rest: body}); len(r.rest) > 0; {
		c := Confirm{
			Req: r.u32(), Index: r.u32(), Count: r.u32(), Level: r.u8(),
			Queues: r.u32(), Shard: r.u16(), Number: r.uint(8),
		}
		if r.err != nil {
			return r.err
		}
		c.Level, c.Duplicate = c.Level&0x7f, c.Level&0x80 != 0
		yield(c)
	}
	return nil
}

// Refused is an error. If Count is not 0, it applies only to some messages or handles.
type Refused struct {
	Req, Index, Count uint32
	Number            uint16
	Closes, Retry     byte
	Name, Description string
}

// ParseRefused decodes the body of a REFUSED frame.
func ParseRefused(body []byte) (Refused, error) {
	r := reader{rest: body}
	e := Refused{
		Req: r.u32(), Index: r.u32(), Count: r.u32(), Number: r.u16(),
		Closes: r.u8(), Retry: r.u8(), Name: string(r.bytes8()),
	}
	e.Description = string(r.rest)
	return e, r.err
}

// A Delivery is a message from the server. Its slices point into the frame.
type Delivery struct {
	Handle  Handle
	Attempt uint16
	// Suspect means that the message may have been delivered before a crash.
	Suspect                            bool
	Exchange, Key, Properties, Payload []byte
}

// ParseDeliveries calls yield for each delivery in the body of a DELIVER frame.
func ParseDeliveries(body []byte, yield func(Delivery)) error {
	r := reader{rest: body}
	for r.u32(); len(r.rest) > 0; {
		flags := r.u8()
		d := Delivery{Suspect: flags&0x02 != 0}
		copy(d.Handle[:], r.take(uint64(len(d.Handle))))
		d.Attempt = r.u16()
		if flags&0x01 != 0 {
			d.Exchange, d.Key, d.Properties = r.bytes8(), r.bytes8(), r.bytes32()
		}
		if d.Payload = r.bytes32(); r.err == nil {
			yield(d)
		}
	}
	return r.err
}

// ParseLive decodes the body of either form of the LIVE frame.
func ParseLive(frame byte, body []byte) (sub uint32, d Delivery, err error) {
	r := reader{rest: body}
	sub = r.u32()
	if frame == FrameLiveWithMore {
		d.Key, d.Properties = r.bytes8(), r.bytes32()
	}
	d.Payload = r.rest
	return sub, d, r.err
}

// ParseCancel decodes the body of a CANCEL frame.
func ParseCancel(body []byte) (sub uint32, reason string, err error) {
	r := reader{rest: body}
	sub = r.u32()
	return sub, string(r.rest), r.err
}

// ParseCanceled decodes the body of a CANCELED frame. The handle has only the job's message ID.
func ParseCanceled(body []byte) (sub uint32, job Handle, err error) {
	r := reader{rest: body}
	sub = r.u32()
	copy(job[:], r.take(10))
	return sub, job, r.err
}

// ParseEnvelope splits the binary serialization of a message.
func ParseEnvelope(data []byte) (properties, payload []byte, err error) {
	r := reader{rest: data}
	properties, payload = r.bytes32(), r.bytes32()
	if len(r.rest) > 0 {
		return nil, nil, errors.New("there is more data after the payload")
	}
	return properties, payload, r.err
}
