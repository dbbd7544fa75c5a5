package listing

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/output"
	"github.com/skein-dev/skein/cli/internal/textutil"
	"github.com/skein-dev/skein/cli/internal/wait"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// watch prints the current objects and then a row for each change. If the stream breaks, it
// reconnects and prints only the differences.
func (l *listing) watch(ctx context.Context, cluster *client.Cluster, request *skeinv1.GetRequest) error {
	w := &watcher{listing: l, known: map[string][]string{}, objects: map[string]string{}, grid: &output.Table{Now: l.session.Now}, silent: l.changesOnly}
	for _, column := range l.custom.ColumnsOrNil() {
		w.grid.Columns = append(w.grid.Columns, column.Name)
	}
	if l.Format == skeinv1.Format_FORMAT_NAME { // only full objects have the version needed to detect a change
		request.Format = skeinv1.Format_FORMAT_JSON
	}
	return wait.Reconnect(ctx, l.session, func(ctx context.Context, alive func()) error {
		stream, err := cluster.Watch(ctx, request)
		if err != nil {
			return err
		}
		defer func() { _ = stream.Close() }() // Receive reports any error
		for {
			message, err := stream.Receive()
			if err != nil {
				return err
			}
			alive()
			if err := w.handle(message); err != nil {
				return err
			}
		}
	})
}

type watcher struct {
	*listing
	grid          *output.Table
	known         map[string][]string // last received cells by key
	pending       []*skeinv1.TableRow // initial rows, buffered until the sync marker
	synced        bool
	silent        bool // suppress output until the initial sync
	printedHeader bool
	seen          map[string]bool   // keys seen since the last reset
	objects       map[string]string // resource version by UID, for JSON output
}

func (w *watcher) handle(message *skeinv1.WatchResponse) error {
	if message.GetReset_() {
		w.synced = false
		w.pending = nil
		w.seen = map[string]bool{}
	}
	if document := message.GetDocument(); len(document) > 0 {
		return w.document(document)
	}
	if columns := message.GetTable().GetColumns(); len(columns) > 0 {
		w.grid.Columns = columns
	}
	w.pending = append(w.pending, message.GetTable().GetRows()...)
	if !w.synced && !message.GetSynced() {
		return nil
	}
	deleted := message.GetDeleted()
	if message.GetSynced() && !w.synced {
		w.synced = true
		deleted = append(deleted, w.vanished()...)
	}
	if err := w.flush(); err != nil {
		return err
	}
	w.silent = false
	return w.printDeleted(deleted)
}

// vanished returns the keys that existed before a reset and were not sent again.
func (w *watcher) vanished() []string {
	if w.seen == nil {
		return nil
	}
	for _, row := range w.pending {
		w.seen[row.GetKey()] = true
	}
	var keys []string
	for key := range w.known {
		if !w.seen[key] {
			keys = append(keys, key)
		}
	}
	slices.Sort(keys)
	return keys
}

// flush prints the pending rows that have changed. The initial rows are sorted like a list.
func (w *watcher) flush() error {
	var rows [][]string
	if len(w.known) == 0 && !slices.Contains(w.grid.Columns, "LAST SEEN") {
		slices.SortStableFunc(w.pending, func(a, b *skeinv1.TableRow) int { return strings.Compare(a.GetKey(), b.GetKey()) })
	}
	for _, row := range w.pending {
		if slices.Equal(w.known[row.GetKey()], row.GetCells()) {
			continue
		}
		w.known[row.GetKey()] = row.GetCells()
		rows = append(rows, w.row(w.grid, row, ""))
	}
	w.pending = nil
	if len(rows) == 0 || w.silent {
		return nil
	}
	header := w.header && !w.printedHeader
	w.printedHeader = true
	return w.grid.Print(w.session.Text(), header, rows)
}

// printDeleted prints the last row of each deleted object again, marked as deleted.
func (w *watcher) printDeleted(keys []string) error {
	for _, key := range keys {
		cells, ok := w.known[key]
		if !ok {
			continue
		}
		delete(w.known, key)
		if w.quiet || !w.table() {
			continue
		}
		row := append(w.row(w.grid, &skeinv1.TableRow{Key: key, Cells: cells}, ""), "(deleted)")
		if err := w.grid.Print(w.session.Text(), false, [][]string{row}); err != nil {
			return err
		}
	}
	return nil
}

// document prints an object, unless the same version was already printed before a reset.
func (w *watcher) document(document []byte) error {
	var object struct {
		Kind     string `json:"kind"`
		Metadata struct {
			Name            string `json:"name"`
			UID             string `json:"uid"`
			ResourceVersion string `json:"resourceVersion"`
		} `json:"metadata"`
	}
	if w.Format != skeinv1.Format_FORMAT_YAML && json.Unmarshal(document, &object) == nil && object.Metadata.UID != "" {
		if w.objects[object.Metadata.UID] == object.Metadata.ResourceVersion {
			return nil
		}
		w.objects[object.Metadata.UID] = object.Metadata.ResourceVersion
	}
	if w.silent {
		return nil
	}
	switch {
	case w.custom != nil:
		header := w.header && !w.printedHeader
		w.printedHeader = true
		return w.printCustom(w.grid, header, document)
	case w.Format == skeinv1.Format_FORMAT_NAME:
		_, err := fmt.Fprintln(w.session.Stdout, textutil.Sanitize(strings.ToLower(object.Kind)+"/"+object.Metadata.Name))
		return err
	case w.Format == skeinv1.Format_FORMAT_YAML:
		if w.printedHeader {
			document = append([]byte("---\n"), document...)
		}
		w.printedHeader = true
	}
	_, err := w.session.Stdout.Write(textutil.EnsureNewline(bytes.TrimLeft(document, "\n")))
	return err
}
