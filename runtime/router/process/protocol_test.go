package process

import (
	"bytes"
	"encoding/binary"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/skein-dev/skein/internal/network/routestats"
	"github.com/skein-dev/skein/runtime/router"
)

func FuzzDecodeFrame(f *testing.F) {
	body := encode(response{Hello: &hello{Build: "b", Config: &router.Update{}}, Stats: &routestats.Stats{}}).body
	f.Add(append(binary.BigEndian.AppendUint32(nil, uint32(len(body))), body...))
	f.Add([]byte("\x00\x00\x00\x02{}next"))
	f.Add([]byte("\x00\x00\x00\x09{}"))
	f.Add([]byte("\xff\xff\xff\xff{}"))
	f.Fuzz(func(t *testing.T, data []byte) {
		r := bytes.NewReader(data)
		if err := decodeFrame(r, &response{}); err != nil {
			return
		}
		if got, want := len(data)-r.Len(), 4+int(binary.BigEndian.Uint32(data)); got != want {
			t.Errorf("decodeFrame read %d bytes, want the frame's %d", got, want)
		}
	})
}

func TestMerge(t *testing.T) {
	t.Parallel()
	type hosts = map[string]*router.Host
	a := &router.Host{Certificate: "a"}
	b := &router.Host{Certificate: "b"}
	settings := &router.Settings{AccessLog: true}
	first := &router.Update{Settings: settings, Hosts: hosts{"x": a, "y": a}}
	var full *router.Update
	for _, step := range []struct {
		update *router.Update
		want   hosts
	}{
		{first, hosts{"x": a, "y": a}},
		{&router.Update{Hosts: hosts{"x": nil, "y": b, "z": b}}, hosts{"y": b, "z": b}},
		{&router.Update{Reset: true, Hosts: hosts{"w": a, "y": nil}}, hosts{"w": a}},
	} {
		full = merge(full, step.update)
		if diff := cmp.Diff(step.want, full.Hosts); diff != "" || !full.Reset || full.Settings != settings {
			t.Errorf("merged %+v; hosts (-want +got):\n%s", full, diff)
		}
	}
	if len(first.Hosts) != 2 || first.Hosts["y"] != a {
		t.Errorf("merge modified an update: %v", first.Hosts)
	}
}
