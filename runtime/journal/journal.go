// Package journal sends container output to systemd's journal, with the fields of Docker's log driver
// journald, so that filters such as those of fail2ban keep matching.
//
// The shim stores the original output. The journal gets a copy, and catches up after the agent was down.
package journal

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"net"
	"os"
	"strings"
	"sync/atomic"
	"time"

	"github.com/skein-dev/skein/internal/storage/atomicfile"
	"github.com/skein-dev/skein/runtime/container"
)

// Socket is where journald receives entries.
const Socket = "/run/systemd/journal/socket"

const (
	// saveDelay limits the output that is sent twice if the agent crashes.
	saveDelay = time.Second
	shortID   = 12
)

// A Source is an attempt of a container.
type Source struct {
	ID    container.ID
	Name  string // Docker's name of the container
	Image string
	// Tag may contain {{.ID}}, {{.FullID}}, {{.Name}}, {{.ImageName}} and {{.DaemonName}}. The default is {{.ID}}.
	Tag string
}

// fields returns the fields that all entries of the source have.
func (s Source) fields() []byte {
	sum := sha256.Sum256([]byte(s.ID.String()))
	id := hex.EncodeToString(sum[:])
	tag := strings.NewReplacer(
		"{{.ID}}", id[:shortID], "{{.FullID}}", id, "{{.Name}}", s.Name, "{{.ImageName}}", s.Image, "{{.DaemonName}}", "docker",
	).Replace(cmp.Or(s.Tag, "{{.ID}}"))

	var out []byte
	for _, field := range [][2]string{
		{"CONTAINER_ID", id[:shortID]},
		{"CONTAINER_ID_FULL", id},
		{"CONTAINER_NAME", s.Name},
		{"CONTAINER_TAG", tag},
		{"SYSLOG_IDENTIFIER", tag},
		{"IMAGE_NAME", s.Image},
	} {
		out = appendField(out, field[0], []byte(field[1]))
	}
	return out
}

// appendField uses the form with a length, in which no value can begin another field.
func appendField(entry []byte, name string, value []byte) []byte {
	entry = append(entry, name+"\n"...)
	entry = binary.LittleEndian.AppendUint64(entry, uint64(len(value)))
	entry = append(entry, value...)
	return append(entry, '\n')
}

func appendLine(entry []byte, line container.LogLine) []byte {
	priority := "6" // info
	if line.Stderr {
		priority = "3" // err
	}

	entry = append(entry, "PRIORITY="+priority+"\nSYSLOG_TIMESTAMP="+line.Time.UTC().Format(time.RFC3339Nano)+"\n"...)
	if line.Partial {
		entry = append(entry, "CONTAINER_PARTIAL_MESSAGE=true\n"...)
	}
	return appendField(entry, "MESSAGE", line.Text)
}

// A position follows the last line that was sent. The lines of one write share their time.
type position struct {
	time  int64 // in Unix nanoseconds
	lines int   // with that time
}

// A Sender copies the output of one Source.
type Sender struct {
	Source Source
	Socket string
	Cursor string // the file that stores the position
	Logs   func(ctx context.Context, id container.ID, opt container.LogOptions, each func(container.LogLine) error) error
}

// Run sends the lines that no earlier call has sent, until the container has exited or ctx is done.
func (s *Sender) Run(ctx context.Context) (err error) {
	conn, err := new(net.Dialer).DialContext(ctx, "unixgram", s.Socket)
	if err != nil {
		return fmt.Errorf("connect to the journal: %w", err)
	}
	defer conn.Close()
	stop := context.AfterFunc(ctx, func() { _ = conn.Close() }) // a write blocks while journald is busy
	defer stop()

	start := s.load()
	var sent atomic.Pointer[position]
	sent.Store(&start)
	moved := make(chan struct{}, 1)
	saved := make(chan error)
	saving, finish := context.WithCancel(context.WithoutCancel(ctx))
	go func() { saved <- s.keepSaving(saving, moved, &sent) }()
	defer func() {
		finish()
		err = errors.Join(err, <-saved)
	}()

	fields := s.Source.fields()
	skip := start.lines
	options := container.LogOptions{Since: time.Unix(0, start.time), Tail: -1, Follow: true}
	return s.Logs(ctx, s.Source.ID, options, func(line container.LogLine) error {
		at := line.Time.UnixNano()
		if at == start.time && skip > 0 {
			skip--
			return nil
		}
		if _, err := conn.Write(appendLine(bytes.Clone(fields), line)); err != nil {
			return fmt.Errorf("write to the journal: %w", err)
		}

		next := position{time: at, lines: 1}
		if last := sent.Load(); last.time == at {
			next.lines += last.lines
		}
		sent.Store(&next)
		select {
		case moved <- struct{}{}:
		default:
		}
		return nil
	})
}

// load returns the start of the output if the cursor is missing or damaged.
func (s *Sender) load() (p position) {
	text, _ := os.ReadFile(s.Cursor)
	if _, err := fmt.Sscanln(string(text), &p.time, &p.lines); err != nil {
		return position{}
	}
	return p
}

// keepSaving stores the position soon after it has moved, and when ctx is done. It returns the last error.
func (s *Sender) keepSaving(ctx context.Context, moved <-chan struct{}, sent *atomic.Pointer[position]) error {
	for {
		select {
		case <-ctx.Done():
		case <-moved:
			select {
			case <-ctx.Done():
			case <-time.After(saveDelay):
			}
		}

		isLast := ctx.Err() != nil
		p := sent.Load()
		err := atomicfile.WriteUnsynced(s.Cursor, fmt.Appendln(nil, p.time, p.lines))
		if isLast {
			return err
		}
	}
}
