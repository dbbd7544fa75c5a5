package node

import (
	"context"

	"github.com/skein-dev/skein/agent/object"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// logNotice returns a warning if a disk problem prevents the shim from storing container output.
// Otherwise it returns "".
func (n *Node) logNotice() string {
	var problem string
	switch pressure := n.cfg.Pressure(); {
	case n.cfg.DiskHangs != nil && n.cfg.DiskHangs():
		problem = "is not responding"
	case pressure[string(object.NodeDiskReadOnly)] != "":
		problem = "is read-only"
	case pressure[string(object.NodeDiskFailing)] != "":
		problem = "is failing"
	default:
		return ""
	}
	return "the disk of node " + n.cfg.Name + " " + problem + ", so recent output may be missing from the logs"
}

// watchLogNotices passes each new warning to put until ctx is done. last is the warning that the
// caller has already sent.
func (n *Node) watchLogNotices(ctx context.Context, pod, last string, put func(*skeinv1.LogsResponse) bool) {
	for {
		changed := n.cfg.PressureChanged()
		if notice := n.logNotice(); notice != last {
			last = notice
			if notice != "" {
				put(&skeinv1.LogsResponse{Pod: pod, Notice: notice})
			}
		}
		select {
		case <-ctx.Done():
			return
		case <-changed:
		}
	}
}
