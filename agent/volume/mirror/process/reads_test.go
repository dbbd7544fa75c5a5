package process

import (
	"encoding/json"
	"log/slog"
	"net"
	"testing"
	"testing/synctest"

	"github.com/skein-dev/skein/runtime/volume/mirror/undo"
)

func TestFailedReadsAreAnsweredAndEnd(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		s := newServer(dir, dir, nil, slog.New(slog.DiscardHandler))
		agent, conn := net.Pipe()
		defer agent.Close()
		go s.serveAgent(t.Context(), &agentConn{conn: conn})

		encoder := json.NewEncoder(agent)
		decoder := json.NewDecoder(agent)
		for i, step := range []struct {
			read Read
			want string
		}{
			{Read{Name: "a", End: true}, "the read has not been started"},
			{Read{Name: "a", Volume: "v", Snapshot: "s"}, errNoCopy.Error()},
			{Read{Name: "a", Volume: "v", Snapshot: "s"}, "the read has already been started"},
			{Read{Name: "a", End: true}, errNoCopy.Error()},
			{Read{Name: "b", Retired: ".retired-1-v"}, undo.ErrNotFound.Error()},
		} {
			id := uint64(i + 1)
			if err := encoder.Encode(Request{ID: id, Read: &step.read}); err != nil {
				t.Fatal(err)
			}

			var answer Event
			if err := decoder.Decode(&answer); err != nil {
				t.Fatal(err)
			}
			if answer.ID != id || answer.Error != step.want {
				t.Errorf("%+v: got %+v, want the ID %d and the error %q", step.read, answer, id, step.want)
			}
		}

		synctest.Wait()
		if s.reads.closeIfIdle() {
			t.Error("the process may exit, although b has not been ended")
		}

		agent.Close()
		synctest.Wait()
		if !s.reads.closeIfIdle() {
			t.Error("a read has outlived the connection")
		}
		if s.reads.add() {
			t.Error("a process that is exiting accepts a read")
		}
	})
}
