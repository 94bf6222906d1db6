package msgpack

import (
	"bytes"
	"errors"
	"fmt"
	"math"
	"time"
)

var errTruncated = errors.New("msgpack: the data ends in the middle of a value")

// parser reads MessagePack into the types that [Unmarshal] stores in an interface. After an error,
// it returns zero values.
type parser struct {
	rest []byte
	err  error
}

func (p *parser) fail(err error) {
	if p.err == nil {
		p.err, p.rest = err, nil
	}
}

func (p *parser) take(n uint64) []byte {
	if n > uint64(len(p.rest)) {
		p.fail(errTruncated)
		return nil
	}
	taken := p.rest[:n]
	p.rest = p.rest[n:]
	return taken
}

func (p *parser) uint(width uint64) (n uint64) {
	for _, b := range p.take(width) {
		n = n<<8 | uint64(b)
	}
	return n
}

func (p *parser) value(depth int) any {
	if depth > depthMax {
		p.fail(errTooDeep)
	}
	switch code := p.uint(1); {
	case code <= 0x7f || code >= 0xe0:
		return int64(int8(code))
	case code <= 0x8f:
		return p.pairs(code&0x0f, depth)
	case code <= 0x9f:
		return p.list(code&0x0f, depth)
	case code <= 0xbf:
		return string(p.take(code & 0x1f))
	case code == 0xdc || code == 0xdd:
		return p.list(p.uint(2<<(code-0xdc)), depth)
	case code == 0xde || code == 0xdf:
		return p.pairs(p.uint(2<<(code-0xde)), depth)
	default:
		return p.scalar(code)
	}
}

func (p *parser) scalar(code uint64) any {
	switch code {
	case 0xc0:
		return nil
	case 0xc2, 0xc3:
		return code == 0xc3
	case 0xc4, 0xc5, 0xc6:
		return bytes.Clone(p.take(p.uint(1 << (code - 0xc4))))
	case 0xc7, 0xc8, 0xc9:
		return p.extension(p.uint(1 << (code - 0xc7)))
	case 0xca:
		return float64(math.Float32frombits(uint32(p.uint(4))))
	case 0xcb:
		return math.Float64frombits(p.uint(8))
	case 0xcc, 0xcd, 0xce, 0xcf:
		n := p.uint(1 << (code - 0xcc))
		if n > math.MaxInt64 {
			return n
		}
		return int64(n)
	case 0xd0, 0xd1, 0xd2, 0xd3:
		width := uint64(1) << (code - 0xd0)
		return int64(p.uint(width)<<(64-8*width)) >> (64 - 8*width)
	case 0xd4, 0xd5, 0xd6, 0xd7, 0xd8:
		return p.extension(1 << (code - 0xd4))
	case 0xd9, 0xda, 0xdb:
		return string(p.take(p.uint(1 << (code - 0xd9))))
	}
	p.fail(fmt.Errorf("msgpack: %#x is not a valid type code", code))
	return nil
}

// list grows its result as it reads, because n comes from the input.
func (p *parser) list(n uint64, depth int) []any {
	list := make([]any, 0, min(n, 16))
	for ; n > 0 && p.err == nil; n-- {
		list = append(list, p.value(depth+1))
	}
	return list
}

func (p *parser) pairs(n uint64, depth int) any {
	flat := p.list(2*n, depth)
	if p.err != nil {
		return nil
	}
	named := make(map[string]any, len(flat)/2)
	for i := 0; i < len(flat); i += 2 {
		name, ok := flat[i].(string)
		if !ok {
			return p.anyPairs(flat)
		}
		named[name] = flat[i+1]
	}
	return named
}

func (p *parser) anyPairs(flat []any) map[any]any {
	pairs := make(map[any]any, len(flat)/2)
	for i := 0; i < len(flat); i += 2 {
		switch flat[i].(type) {
		case []byte, []any, map[string]any, map[any]any:
			p.fail(fmt.Errorf("msgpack: a map key of type %T is not supported", flat[i]))
			return nil
		}
		pairs[flat[i]] = flat[i+1]
	}
	return pairs
}

func (p *parser) extension(size uint64) any {
	kind := int8(p.uint(1))
	switch {
	case kind == -1 && size == 4:
		return time.Unix(int64(p.uint(4)), 0).UTC()
	case kind == -1 && size == 8:
		packed := p.uint(8)
		return time.Unix(int64(packed&(1<<34-1)), int64(packed>>34)).UTC()
	case kind == -1 && size == 12:
		nanos := p.uint(4)
		return time.Unix(int64(p.uint(8)), int64(nanos)).UTC()
	}
	p.fail(fmt.Errorf("msgpack: extension type %d of size %d is not supported", kind, size))
	return nil
}
