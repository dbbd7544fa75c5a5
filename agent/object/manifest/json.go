package manifest

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"
)

// readJSON reads any number of JSON values.
func readJSON(data []byte) ([]*value, error) { return readJSONFrom(data, 0, nil) }

// readJSONFrom is like readJSON for data that starts at the given 0-based line of a file.
func readJSONFrom(data []byte, line int, m *meter) ([]*value, error) {
	r := jsonReader{dec: json.NewDecoder(bytes.NewReader(data)), data: data, line: line}
	r.dec.UseNumber()
	var docs []*value
	total := fileBudget{meter: m}
	for {
		r.budget = budget{}
		from := r.dec.InputOffset()
		v, err := r.next(1)
		if errors.Is(err, io.EOF) && v == nil {
			return docs, nil
		}
		if err != nil {
			return nil, r.wrapError(err)
		}
		if r.dec.InputOffset()-from > maxDocument {
			return nil, &treeError{line: v.line, msg: fmt.Sprintf("document is larger than %d MiB", maxDocument>>20)}
		}
		if v.shape == null {
			continue
		}
		if err := total.spend(v); err != nil {
			return nil, err
		}
		docs = append(docs, v)
	}
}

type jsonReader struct {
	budget
	dec  *json.Decoder
	data []byte
	at   int64 // offset up to which lines have been counted
	line int
}

// currentLine returns the line at the decoder's position.
func (r *jsonReader) currentLine() int {
	to := min(r.dec.InputOffset(), int64(len(r.data)))
	r.line += bytes.Count(r.data[r.at:to], []byte("\n"))
	r.at = to
	return r.line + 1
}

func (r *jsonReader) wrapError(err error) error {
	var treeErr *treeError
	if errors.As(err, &treeErr) {
		return err
	}
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		err = errors.New("unexpected end of input")
	}
	var syntax *json.SyntaxError
	line := r.currentLine()
	if errors.As(err, &syntax) {
		to := min(max(syntax.Offset-1, 0), int64(len(r.data)))
		line = 1 + bytes.Count(r.data[:to], []byte("\n"))
	}
	return &treeError{line: line, syntax: true, msg: "invalid JSON: " + err.Error()}
}

// next reads one value. At the end of the input it returns nil and io.EOF.
func (r *jsonReader) next(depth int) (*value, error) {
	token, err := r.dec.Token()
	if err != nil {
		if errors.Is(err, io.EOF) && depth > 1 {
			err = io.ErrUnexpectedEOF
		}
		return nil, err
	}
	v := &value{line: r.currentLine()}
	if err := r.spend(v.line, depth); err != nil {
		return v, err
	}
	switch t := token.(type) {
	case string:
		v.shape = text
		v.text = t
	case json.Number:
		v.shape = integer
		v.text = t.String()
		if strings.ContainsAny(v.text, ".eE") {
			v.shape = decimal
		}
	case bool:
		v.shape = boolean
		v.text = strconv.FormatBool(t)
	case json.Delim:
		if t == '[' {
			v.shape = list
			return v, r.list(v, depth)
		}
		v.shape = mapping
		return v, r.object(v, depth)
	}
	return v, nil
}

func (r *jsonReader) list(v *value, depth int) error {
	for r.dec.More() {
		item, err := r.next(depth + 1)
		if err != nil {
			return err
		}
		v.items = append(v.items, item)
	}
	_, err := r.dec.Token()
	return unexpectedEOF(err)
}

func (r *jsonReader) object(v *value, depth int) error {
	index := make(map[string]int)
	for r.dec.More() {
		token, err := r.dec.Token()
		if err != nil {
			return unexpectedEOF(err)
		}
		name, _ := token.(string) // the decoder only accepts string keys
		line := r.currentLine()
		val, err := r.next(depth + 1)
		if err != nil {
			return err
		}
		v.set(index, pair{name: name, line: line, val: val})
	}
	_, err := r.dec.Token()
	return unexpectedEOF(err)
}

func unexpectedEOF(err error) error {
	if errors.Is(err, io.EOF) {
		return io.ErrUnexpectedEOF
	}
	return err
}
