package shim

import (
	"bytes"
	"time"
)

// An assembler turns frames into lines. A line may span several frames, and a frame may hold
// several lines. The two streams are assembled independently.
type assembler struct {
	each func(Line) error
	part [2]pending // indexed by stream-1
}

type pending struct {
	text    []byte
	time    time.Time // time of the first byte
	emitted bool      // a fragment of this line has been emitted
}

func newAssembler(each func(Line) error) *assembler { return &assembler{each: each} }

func (a *assembler) add(stream byte, t time.Time, data []byte) error {
	if notice := Notice(stream, data); notice != "" {
		if err := a.cut(stream); err != nil {
			return err
		}
		return a.each(Line{Time: t, Stream: Lost, Text: []byte(notice)})
	}
	p := &a.part[stream-1]
	for len(data) > 0 {
		line, rest, complete := bytes.Cut(data, []byte{'\n'})
		if len(p.text) == 0 {
			p.time = t
		}
		if room := MaxLine - len(p.text); len(line) > room {
			// Emit a full fragment, and process the remainder, including any newline, in the next
			// iteration.
			line = line[:room]
			rest = data[room:]
			complete = false
		}
		data = rest
		switch {
		case len(p.text) > 0 || !complete:
			p.text = append(p.text, line...)
			line = p.text
		}
		if !complete && len(line) < MaxLine {
			return nil // data is exhausted
		}
		if err := a.each(Line{Time: p.time, Stream: stream, Partial: !complete, Text: line}); err != nil {
			return err
		}
		p.text = p.text[:0]
		p.emitted = !complete
	}
	return nil
}

// cut terminates the incomplete lines at a gap in the output, so that later output is not joined to
// them. If the gap was caused by rotation and no part of a line has been emitted yet, the line is
// dropped and counts as missing.
func (a *assembler) cut(gap byte) error {
	for i := range a.part {
		p := &a.part[i]
		if p.emitted || len(p.text) > 0 && gap == Lost {
			if err := a.each(Line{Time: p.time, Stream: byte(i + 1), Text: p.text}); err != nil {
				return err
			}
		}
		p.text = p.text[:0]
		p.emitted = false
	}
	return nil
}

// flush emits buffered text that has no newline yet. more indicates that the line may continue.
func (a *assembler) flush(more bool) error {
	for i := range a.part {
		p := &a.part[i]
		if len(p.text) == 0 {
			continue
		}
		if err := a.each(Line{Time: p.time, Stream: byte(i + 1), Partial: more, Text: p.text}); err != nil {
			return err
		}
		p.text = p.text[:0]
	}
	return nil
}
