package reader

import (
	"net/http"
	"time"
)

// stallTimeout is how long a client may leave an event unread before its watch is closed.
const stallTimeout = time.Minute

// CutOffStalled returns a ResponseWriter whose writes fail if the client stops reading. Closing a
// watch is not enough to disconnect such a client, because its handler is blocked in a write.
func CutOffStalled(w http.ResponseWriter) http.ResponseWriter {
	return &stallWriter{ResponseWriter: w, control: http.NewResponseController(w)}
}

type stallWriter struct {
	http.ResponseWriter
	control *http.ResponseController
}

func (s *stallWriter) Write(p []byte) (int, error) {
	defer s.limit()()
	return s.ResponseWriter.Write(p)
}

// Flush implements http.Flusher.
func (s *stallWriter) Flush() {
	defer s.limit()()
	_ = s.control.Flush() // after a failure, the next write fails too
}

// Unwrap returns the underlying writer, for http.ResponseController.
func (s *stallWriter) Unwrap() http.ResponseWriter { return s.ResponseWriter }

// limit sets a write deadline and returns a function that clears it. An HTTP/2 stream is reset at
// its deadline even if it is idle.
func (s *stallWriter) limit() (release func()) {
	_ = s.control.SetWriteDeadline(time.Now().Add(stallTimeout)) // fails only if deadlines are unsupported
	return func() { _ = s.control.SetWriteDeadline(time.Time{}) }
}
