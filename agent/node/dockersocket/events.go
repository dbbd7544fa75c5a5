package dockersocket

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"reflect"
	"slices"
	"strings"
	"time"
)

// replayWindow is how long a new stream still gets the last event. A client lists the containers before
// it subscribes, and would otherwise miss a change in between.
const replayWindow = time.Minute

// An event makes a client list the containers again.
type event struct {
	action string
	entry  *entry
}

// changes returns the events that lead from one view to the next. old may be nil.
func changes(old, next *view) (events []event) {
	before := map[string]*entry{}
	if old != nil {
		for _, e := range old.entries {
			before[e.id] = e
		}
	}

	for _, e := range next.entries {
		if action := actionBetween(before[e.id], e); action != "" {
			events = append(events, event{action, e})
		}
		delete(before, e.id)
	}
	if old == nil {
		return events
	}

	for _, e := range old.entries {
		if before[e.id] == nil {
			continue
		}
		if e.running {
			events = append(events, event{"die", e})
		}
		events = append(events, event{"destroy", e})
	}
	return events
}

// actionBetween returns "" if a client need not know the difference. old may be nil.
func actionBetween(old, next *entry) string {
	wasRunning := old != nil && old.running
	switch {
	case !next.running && wasRunning:
		return "die"
	case !next.running, reflect.DeepEqual(old, next):
		return ""
	case !wasRunning:
		return "start"
	}

	checkedAgain := *old
	checkedAgain.health = next.health
	if next.health != "" && reflect.DeepEqual(&checkedAgain, next) {
		return "health_status: " + string(next.health)
	}
	return "start" // Docker would have replaced the container
}

func (e event) matches(f filters) bool {
	action, _, _ := strings.Cut(e.action, ":")
	isAction := f.is("event", action) || f.is("event", e.action)
	isContainer := f.match("container", func(ref string) bool { return ref == e.entry.name() || strings.HasPrefix(e.entry.id, ref) })
	return isAction && isContainer && f.is("type", "container") && f.is("scope", "local") && f.hasLabels(e.entry.labels())
}

func (e event) document(at time.Time) document {
	attributes := e.entry.labels()
	attributes["name"] = e.entry.name()
	attributes["image"] = e.entry.Image
	return document{
		"Type": "container", "Action": e.action, "Actor": document{"ID": e.entry.id, "Attributes": attributes},
		"status": e.action, "id": e.entry.id, "from": e.entry.Image, "scope": "local", "time": at.Unix(), "timeNano": at.UnixNano(),
	}
}

// streamEvents keeps no queue. A slow client gets the difference between the view that it has seen and
// the newest one.
func (s *socket) streamEvents(w http.ResponseWriter, r *http.Request, seen *view) {
	f, err := parseFilters(r, "container", "event", "label", "scope", "type")
	if r.URL.Query().Get("until") != "" {
		err = errors.New("skein's discovery socket keeps no history of events, and does not support until")
	}
	if err != nil {
		writeError(w, http.StatusBadRequest, err)
		return
	}

	defer s.streams.Add(-1)
	if s.streams.Add(1) > maxStreams {
		writeError(w, http.StatusTooManyRequests, fmt.Errorf("this socket already has %d streams of events", maxStreams))
		return
	}

	w.Header().Set("Content-Type", "application/json")
	matching := func(events []event) []event {
		return slices.DeleteFunc(slices.Clone(events), func(e event) bool { return !e.matches(f) })
	}
	var pending []event
	if recent := matching(seen.recent); len(recent) > 0 && time.Since(seen.since) < replayWindow {
		pending = recent[len(recent)-1:]
	}

	for sendEvents(w, pending, seen.since) == nil && r.Method == http.MethodGet {
		select {
		case <-r.Context().Done():
			return
		case <-s.stopping:
			return
		case <-seen.replaced:
		}

		next := s.view.Load()
		if next.err != nil {
			return // the client gets the reason when it reconnects
		}
		pending = matching(changes(seen, next))
		seen = next
	}
}

func sendEvents(w http.ResponseWriter, events []event, at time.Time) error {
	extendWriteDeadline(w)
	for _, e := range events {
		if err := json.NewEncoder(w).Encode(e.document(at)); err != nil {
			return err
		}
	}
	return http.NewResponseController(w).Flush()
}
