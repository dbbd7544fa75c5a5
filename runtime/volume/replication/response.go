package replication

import (
	"encoding/json"
	"errors"
)

// response is the receiver's final result.
type response struct {
	Replica Replica `json:"copy"`
	Kind    int     `json:"kind,omitempty"`  // index of the error in wireErrors
	Error   string  `json:"error,omitempty"` // error message
}

// wireErrors are the errors that the peer can test with errors.Is. Their order is part of the
// protocol.
var wireErrors = []error{nil, ErrNoReplica, ErrNoVolume, ErrGeneration, ErrOwned, ErrBusy, ErrFreeze, ErrFull, errAborted}

func newResponse(c Replica, err error) response {
	if err == nil {
		return response{Replica: c}
	}
	a := response{Replica: c, Error: err.Error()}
	for i, e := range wireErrors {
		if e != nil && errors.Is(err, e) {
			a.Kind = i
		}
	}
	return a
}

func readResponse(body []byte) (Replica, error) {
	var a response
	if err := json.Unmarshal(body, &a); err != nil {
		return Replica{}, err
	}
	if a.Error == "" {
		return a.Replica, nil
	}
	e := &remoteError{text: a.Error}
	if a.Kind > 0 && a.Kind < len(wireErrors) {
		e.kind = wireErrors[a.Kind]
	}
	return a.Replica, e
}

// remoteError is an error reported by the peer.
type remoteError struct {
	text string
	kind error
}

func (e *remoteError) Error() string { return e.text }
func (e *remoteError) Unwrap() error { return e.kind }
