package shim

import (
	"bytes"
	"strconv"
)

// progress tracks how far a reader has advanced through the output.
type progress struct {
	pos     Position
	started bool   // at least one frame has been read
	drop    [2]int // indexed by stream-1: how many bytes may still be skipped of a line whose start was not read
}

// advance consumes the next frame and returns the data to deliver. For a rotated frame, the data is
// the number of missed lines, or nil if no lines were missed.
func (p *progress) advance(h Header, data []byte, first bool) []byte {
	before := *p
	if first { // files from older shims do not start with a position
		p.pos.File = 0
		p.pos.Lines = 0
	}
	p.pos.Advance(h.Stream, data)
	p.started = true
	if h.Stream != Rotated {
		return p.trimPartial(h.Stream, data)
	}
	if before.started && p.pos.File <= before.pos.File+1 {
		return nil
	}
	missing := p.pos.Lines - before.pos.Lines
	for i, open := range p.pos.Open {
		if open {
			p.drop[i] = MaxLine
			missing++
		}
	}
	if !before.started || missing <= 0 { // output before the oldest retained file does not count as missed
		return nil
	}
	return strconv.AppendInt(nil, missing, 10)
}

// skipLine records that the last frame was not delivered, so that the rest of its line is skipped
// too.
func (p *progress) skipLine(stream byte) {
	if stream <= Stderr {
		p.drop[stream-1] = 0
		if p.pos.Open[stream-1] {
			p.drop[stream-1] = MaxLine
		}
	}
}

// trimPartial drops the rest of a line whose start was not read. It drops at most [MaxLine] bytes
// and delivers anything beyond that.
func (p *progress) trimPartial(stream byte, data []byte) []byte {
	if stream > Stderr || p.drop[stream-1] == 0 {
		return data
	}
	drop := &p.drop[stream-1]
	rest := data[min(*drop, len(data)):]
	if i := bytes.IndexByte(data, '\n'); i >= 0 && i < *drop {
		*drop = 0
		return data[i+1:]
	}
	*drop -= len(data) - len(rest)
	return rest
}
