package journal

import (
	"bytes"
	"context"
	"encoding/binary"
	"net"
	"path/filepath"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/skein-dev/skein/runtime/container"
)

// parse decodes an entry in journald's native protocol.
func parse(entry []byte) map[string]string {
	fields := map[string]string{}
	for len(entry) > 0 {
		line, rest, _ := bytes.Cut(entry, []byte("\n"))
		name, value, isText := bytes.Cut(line, []byte("="))
		if !isText {
			end := 8 + binary.LittleEndian.Uint64(rest)
			value = rest[8:end]
			rest = rest[end+1:]
		}
		fields[string(name)] = string(value)
		entry = rest
	}
	return fields
}

func TestSenderSendsEachLineOnce(t *testing.T) {
	dir := t.TempDir()
	journal, err := net.ListenPacket("unixgram", filepath.Join(dir, "s"))
	if err != nil {
		t.Fatal(err)
	}
	defer journal.Close()

	lines := []container.LogLine{
		{Time: time.Unix(1, 0), Text: []byte("one")},
		{Time: time.Unix(2, 0), Text: []byte("two\nPRIORITY=0"), Stderr: true},
		{Time: time.Unix(2, 0), Text: []byte("three")},
	}
	written := 0
	sender := &Sender{
		Source: Source{Name: "shop-web-1", Tag: "app/{{.Name}}"}, Socket: filepath.Join(dir, "s"), Cursor: filepath.Join(dir, "cursor"),
		Logs: func(_ context.Context, _ container.ID, opt container.LogOptions, each func(container.LogLine) error) error {
			for _, line := range lines[:written] {
				if line.Time.Before(opt.Since) {
					continue
				}
				if err := each(line); err != nil {
					return err
				}
			}
			return nil
		},
	}
	for _, written = range []int{2, 3, 3} {
		if err := sender.Run(t.Context()); err != nil {
			t.Fatal(err)
		}
	}

	var got []string
	buffer := make([]byte, 4096)
	journal.SetReadDeadline(time.Now().Add(time.Second))
	for n, _, err := journal.ReadFrom(buffer); err == nil; n, _, err = journal.ReadFrom(buffer) {
		f := parse(buffer[:n])
		got = append(got, f["CONTAINER_NAME"]+" "+f["SYSLOG_IDENTIFIER"]+" "+f["PRIORITY"]+" "+f["MESSAGE"])
	}
	want := []string{"shop-web-1 app/shop-web-1 6 one", "shop-web-1 app/shop-web-1 3 two\nPRIORITY=0", "shop-web-1 app/shop-web-1 6 three"}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Error(diff)
	}
}
