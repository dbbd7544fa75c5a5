// Package reports keeps what the nodes have reported about their disks in this term. It answers each
// report with the data that the node no longer needs.
package reports

import (
	"log/slog"
	"time"

	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/leader/volume/replica/model"
)

// A Receiver records the reports on disks in a Table. It does not take the turn, and commits nothing.
type Receiver struct {
	Table   *Table
	Volumes *model.Reader

	// Changed requests a pass, after a report that may change a decision.
	Changed func()
	Emit    func(...controller.Event)
	Now     func() time.Time
	Log     *slog.Logger
}
