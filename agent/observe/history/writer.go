package history

import (
	"github.com/skein-dev/skein/agent/observe/history/archive"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A writer packs the lines of one source into blocks.
type writer struct {
	source *skeinv1.HistorySource
	emit   func(*skeinv1.HistorySource, archive.Block)
	last   int64 // time of the last line
	block  archive.Block
}

// write adds a line, and advances its time if that is not after the time of the last line.
func (w *writer) write(l archive.Line) {
	if w.block == nil {
		w.block = archive.NewBlock(w.last)
	}
	l.Time = max(l.Time, w.last+1)
	w.block = w.block.Append(l)
	w.last = l.Time
	if len(w.block) >= archive.BlockSize {
		w.flush()
	}
}

func (w *writer) flush() {
	if w.block != nil {
		w.emit(w.source, w.block)
		w.block = nil
	}
}
