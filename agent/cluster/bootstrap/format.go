package bootstrap

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/storage/dupfile"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// The cluster's format is the newest stored format that nodes may write. The leader raises it once
// every node supports a newer format, and never lowers it. Until then, a node can be downgraded to
// its previous build.
//
// The format is recorded in two places: on the Keyring object, because every build watches that
// object, and in each data directory, so that an older build can refuse to start before it reads
// any other data.
const (
	FormatAnnotation = "skein.dev/format"
	formatFile       = "format"
	firstFormat      = 4 // of the first release, which recorded none
	raiseInterval    = 5 * time.Second
)

// initialFormatAnnotation on the Keyring is the format that the cluster was created with.
const initialFormatAnnotation = "skein.dev/initial-format"

// InitialFormat returns the format that the cluster was created with, so that an upgraded cluster
// can keep a default that has changed. It returns 0 if s does not have it. Releases before 0.4.0 did
// not record it.
func InitialFormat(s *state.Store) uint32 {
	_, ring, err := clusterFormat(s)
	if err != nil || ring == nil {
		return 0
	}
	format, _ := parseFormat("the cluster", ring.Annotations[initialFormatAnnotation]) // 0 if absent
	return format
}

// formatTooNewError returns the error for data that a newer build may have written.
func formatTooNewError(source string, current, supported uint32) error {
	return &UsageError{
		Text: fmt.Sprintf("%s has format %d, but this build supports only up to format %d", source, current, supported),
		Hint: "switch back to the newer build; the stored format cannot be downgraded",
	}
}

func storedFormat(dir string) dupfile.File {
	return dupfile.At(filepath.Join(dir, formatFile), func(text []byte) bool {
		_, err := parseFormat(dir, strings.TrimSpace(string(text)))
		return err == nil
	})
}

// dataFormat returns the format of a data directory.
func dataFormat(dir string) (uint32, error) {
	file := storedFormat(dir)
	text, err := file.Read()
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return firstFormat, nil
	case errors.Is(err, dupfile.ErrDamaged):
		return 0, &UsageError{
			Text: "invalid format: " + err.Error(),
			Hint: fmt.Sprintf(`run "rm -f %s %[1]s%s" and start the agent, which reads the format from the cluster`, file.Name, dupfile.Suffix),
		}
	case err != nil:
		return 0, fmt.Errorf("read the format of the data directory: %w", err)
	}
	return parseFormat(file.Name, strings.TrimSpace(string(text)))
}

func parseFormat(source, text string) (uint32, error) {
	n, err := strconv.ParseUint(text, 10, 32)
	if err != nil || n < firstFormat {
		return 0, fmt.Errorf("%s: invalid format %q", source, text)
	}
	return uint32(n), nil
}

// CheckFormat returns an error if the format of dataDir is newer than supported.
func CheckFormat(dataDir string, supported uint32) error {
	current, err := dataFormat(dataDir)
	if err == nil && current > supported {
		err = formatTooNewError(dataDir, current, supported)
	}
	return err
}

// Format tracks and raises the cluster's stored format on one node.
type Format struct {
	Name    string // this node's name
	DataDir string
	Newest  uint32 // newest format that this build reads and writes
	Raft    *consensus.Node
	Replica *consensus.Replica
	Write   func(func() error) error // wraps writes to the data directory
	// SupportedBy returns the newest format that another node supports, and whether that node is
	// alive.
	SupportedBy func(node string) (format uint32, alive bool)
	// Answers reports whether another node's agent responds over TCP.
	Answers func(ctx context.Context, node string) bool
	Logger  *slog.Logger

	decoded atomic.Pointer[decodedFormat] // caches the result for Writable, which most reconciles call
}

// A decodedFormat is the format that a row of the Keyring records.
type decodedFormat struct {
	row    *state.Row
	format uint32
}

// Writable returns the newest format that may be written. On a leader, that is at least
// compat.PreviousFormat.
func (f *Format) Writable() uint32 { return f.in(f.Raft.Store()) }

// Replicated is like Writable, but works on a node that is no voter too.
func (f *Format) Replicated() uint32 { return f.in(f.Replica.Store()) }

func (f *Format) in(s *state.Store) uint32 {
	row, ok := s.Get(keyringKey)
	if !ok {
		return firstFormat
	}

	last := f.decoded.Load()
	if last == nil || last.row != row {
		format, _, err := keyringFormat(row)
		if err != nil {
			return firstFormat
		}
		last = &decodedFormat{row: row, format: format}
		f.decoded.Store(last)
	}
	return min(last.format, f.Newest)
}

var keyringKey = state.Key{Kind: object.KindKeyring, Name: object.KeyringName}

// clusterFormat returns the cluster's format as recorded in s.
func clusterFormat(s *state.Store) (format uint32, ring *object.Keyring, err error) {
	row, ok := s.Get(keyringKey)
	if !ok {
		return firstFormat, nil, nil
	}
	return keyringFormat(row)
}

func keyringFormat(row *state.Row) (format uint32, ring *object.Keyring, err error) {
	if ring, err = object.Decode[object.Keyring](row); err != nil {
		return 0, nil, err
	}
	text := ring.Annotations[FormatAnnotation]
	if text == "" {
		return firstFormat, ring, nil
	}
	format, err = parseFormat("the cluster", text)
	return format, ring, err
}

// Persist records the cluster's format in the data directory. It returns a fatal error if this
// build is too old for that format, which can happen on a node that just joined or was offline.
func (f *Format) Persist() error {
	format, _, err := clusterFormat(f.Replica.Store())
	if err != nil {
		f.Logger.Error("cannot read the cluster's format", "err", err)
		return nil
	}
	if format > f.Newest {
		return formatTooNewError("the cluster", format, f.Newest)
	}
	if current, err := dataFormat(f.DataDir); err != nil || format <= current {
		return err
	}
	err = f.Write(func() error { return storedFormat(f.DataDir).Write(fmt.Appendln(nil, format)) })
	if err != nil {
		return fmt.Errorf("save the format of the data directory: %w", err)
	}
	f.Logger.Info("format raised", "format", format)
	return nil
}

// Raise runs on the leader. It raises the cluster's format once two consecutive polls find that
// every node is alive and supports a newer format. One poll is not enough, because gossip may not
// have noticed yet that a node went down or changed its build. An upgrade that can still be
// aborted keeps the format where it is.
func (f *Format) Raise(ctx context.Context, _ uint64) error {
	ticker := time.NewTicker(raiseInterval)
	defer ticker.Stop()
	for previous := uint32(0); ; {
		format, ring, err := clusterFormat(f.Raft.Store())
		if err == nil && format >= f.Newest {
			return nil
		}
		latest := f.supportedByAll()
		if stable := min(latest, previous); err == nil && ring != nil && stable > format {
			err = f.write(ctx, ring, stable)
		}
		previous = latest
		if err != nil {
			f.Logger.Warn("cannot upgrade the stored format", "err", err) // retried at the next tick
		}
		select {
		case <-ctx.Done():
			return nil
		case <-ticker.C:
		}
	}
}

// supportedByAll returns the newest format that all nodes support, or 0 if any node is unreachable.
func (f *Format) supportedByAll() uint32 {
	all := f.Newest
	for _, row := range f.Raft.Store().List(object.KindNode, "", "") {
		if row.Key.Name == f.Name {
			continue
		}
		supported, alive := f.SupportedBy(row.Key.Name)
		if !alive {
			return 0
		}
		all = min(all, supported)
	}
	return all
}

// write raises the format, unless an upgrade may still return nodes to their previous build.
func (f *Format) write(ctx context.Context, ring *object.Keyring, format uint32) error {
	upgrade, version, err := object.CurrentOperation(f.Raft.Store())
	if err != nil || upgrade.Reversible() {
		return err
	}
	if ring.Annotations == nil {
		ring.Annotations = map[string]string{}
	}
	ring.Annotations[FormatAnnotation] = strconv.FormatUint(uint64(format), 10)
	op, err := object.Put(ring, object.Version(ring))
	if err != nil {
		return err
	}
	_, err = f.Raft.Commit(ctx, &logv1.Txn{Ops: []*logv1.Op{op, object.Check(object.OperationKey(), version)}})
	return err
}

// HeldBack returns a message that names the nodes that prevent the cluster from using the newest
// format that any node supports. It returns "" if there are no such nodes.
func (f *Format) HeldBack() string {
	current, _, err := clusterFormat(f.Replica.Store())
	if err != nil {
		return ""
	}
	newest := f.Newest
	supported := map[string]uint32{f.Name: f.Newest} // 0 means unreachable
	rows := f.Replica.Store().List(object.KindNode, "", "")
	for _, row := range rows {
		if row.Key.Name == f.Name {
			continue
		}
		if format, alive := f.SupportedBy(row.Key.Name); alive {
			supported[row.Key.Name] = format
			newest = max(newest, format)
		}
	}
	if current >= newest {
		return ""
	}
	var nodes []string
	for _, row := range rows {
		switch format := supported[row.Key.Name]; {
		case format == 0:
			nodes = append(nodes, row.Key.Name+" is unreachable")
		case format < newest:
			nodes = append(nodes, fmt.Sprintf("%s supports format %d", row.Key.Name, format))
		}
	}
	if len(nodes) == 0 {
		return "" // the format is about to be raised
	}
	return fmt.Sprintf("features of format %d are disabled until every node supports it: %s", newest, strings.Join(nodes, ", "))
}
