package process

import (
	"encoding/json"
	"log/slog"
	"net"
	"testing"
	"testing/synctest"

	"github.com/google/go-cmp/cmp"

	"github.com/skein-dev/skein/internal/storage/mirrorstate"
)

type statuses = map[string]mirrorstate.Status

// connectAgent connects an agent that sends desired. It returns a function that sends a status to that
// agent, and returns the event that arrives.
func connectAgent(t *testing.T, s *server, desired Desired) func(statuses) Event {
	agentEnd, processEnd := net.Pipe()
	t.Cleanup(func() { agentEnd.Close() })
	agent := &agentConn{conn: processEnd}
	go s.serveAgent(t.Context(), agent)

	if err := json.NewEncoder(agentEnd).Encode(Request{Desired: &desired}); err != nil {
		t.Fatal(err)
	}
	synctest.Wait()

	decoder := json.NewDecoder(agentEnd)
	return func(copies statuses) (event Event) {
		go func() { _ = agent.sendStatus(copies, "v1") }() // an error also fails Decode
		if err := decoder.Decode(&event); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		return event
	}
}

func TestStatusUpdatesHaveOnlyChanges(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		send := connectAgent(t, newServer(dir, dir, nil, slog.New(slog.DiscardHandler)), Desired{Updates: true})

		copies := statuses{"a": {Epoch: 1}, "b": {Epoch: 2}}
		if diff := cmp.Diff(Event{Copies: copies, Version: "v1", CanPause: true}, send(copies)); diff != "" {
			t.Fatalf("the first event (-want +got):\n%s", diff)
		}

		for _, step := range []struct {
			copies statuses
			want   StatusUpdate
		}{
			{statuses{"a": {Epoch: 1}, "b": {Epoch: 2}}, StatusUpdate{}},
			{statuses{"a": {Epoch: 1, Written: 9}, "b": {Epoch: 2}}, StatusUpdate{Changed: statuses{"a": {Epoch: 1, Written: 9}}}},
			{statuses{"b": {Epoch: 2}, "c": {}}, StatusUpdate{Changed: statuses{"c": {}}, Removed: []string{"a"}}},
			{statuses{"c": {}}, StatusUpdate{Removed: []string{"b"}}},
			{statuses{}, StatusUpdate{Removed: []string{"c"}}},
		} {
			event := send(step.copies)
			if diff := cmp.Diff(Event{Update: &step.want}, event); diff != "" {
				t.Fatalf("the event for %v (-want +got):\n%s", step.copies, diff)
			}

			copies = event.Update.Apply(copies)
			if diff := cmp.Diff(step.copies, copies); diff != "" {
				t.Fatalf("the status after the update (-want +got):\n%s", diff)
			}
		}
	})
}

func TestOlderAgentGetsWholeStatus(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		s := newServer(dir, dir, nil, slog.New(slog.DiscardHandler))
		connectAgent(t, s, Desired{Updates: true}) // its predecessor
		send := connectAgent(t, s, Desired{})

		copies := statuses{"a": {Epoch: 1}}
		for range 2 {
			if diff := cmp.Diff(Event{Copies: copies, Version: "v1", CanPause: true}, send(copies)); diff != "" {
				t.Fatalf("the event (-want +got):\n%s", diff)
			}
		}
	})
}
