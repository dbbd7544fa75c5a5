package router

import (
	"net/http"
	"slices"
	"time"

	"github.com/skein-dev/skein/internal/network/routestats"
)

// A history records a routestats.History. It needs no timer, because every use first moves the
// counts to their current ages.
type history struct {
	step               int64 // the number of the step at index 0
	requests, failures [routestats.HistorySteps]uint32
}

// advance makes index 0 the step that contains now. If the clock was set back, it drops all counts.
func (h *history) advance(now time.Time) {
	step := now.UnixNano() / int64(routestats.HistoryStep)
	shift := step - h.step
	if shift == 0 {
		return
	}
	if shift < 0 || shift > routestats.HistorySteps {
		shift = routestats.HistorySteps
	}

	h.step = step
	for _, counts := range [][]uint32{h.requests[:], h.failures[:]} {
		copy(counts[shift:], counts)
		clear(counts[:shift])
	}
}

// record counts a finished request, unless a routestats.History omits it.
func (h *history) record(now time.Time, status int, forwarded bool) {
	failed := status >= http.StatusInternalServerError
	if !failed && (!forwarded || status == statusClientClosed) {
		return
	}

	h.advance(now)
	h.requests[0]++
	if failed {
		h.failures[0]++
	}
}

func (h *history) snapshot(now time.Time) routestats.History {
	h.advance(now)
	return routestats.History{Requests: trimSteps(h.requests[:]), Failures: trimSteps(h.failures[:])}
}

// trimSteps returns a copy of counts without its trailing zeros.
func trimSteps(counts []uint32) []uint32 {
	for age, count := range slices.Backward(counts) {
		if count > 0 {
			return slices.Clone(counts[:age+1])
		}
	}
	return nil
}
