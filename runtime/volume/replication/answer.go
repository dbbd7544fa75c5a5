package replication

import (
	"encoding/json"
	"errors"
)

// An answer is how it ended on the other side.
type answer struct {
	Copy  Copy   `json:"copy"`
	Kind  int    `json:"kind,omitempty"`  // of the error, by its place among told
	Error string `json:"error,omitempty"` // in words
}

// told are the errors that the other side can branch on. Their order is a part of the protocol.
var told = []error{nil, ErrNoCopy, ErrNoVolume, ErrGeneration, ErrOwned, ErrBusy, ErrFreeze, ErrFull, errAborted}

func answerOf(c Copy, err error) answer {
	if err == nil {
		return answer{Copy: c}
	}
	a := answer{Copy: c, Error: err.Error()}
	for i, e := range told {
		if e != nil && errors.Is(err, e) {
			a.Kind = i
		}
	}
	return a
}

func readAnswer(body []byte) (Copy, error) {
	var a answer
	if err := json.Unmarshal(body, &a); err != nil {
		return Copy{}, err
	}
	if a.Error == "" {
		return a.Copy, nil
	}
	e := &remoteError{text: a.Error}
	if a.Kind > 0 && a.Kind < len(told) {
		e.kind = told[a.Kind]
	}
	return a.Copy, e
}

// A remoteError is what went wrong on the other side.
type remoteError struct {
	text string
	kind error
}

func (e *remoteError) Error() string { return e.text }
func (e *remoteError) Unwrap() error { return e.kind }
