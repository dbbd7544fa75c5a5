package node

import (
	"context"
	"errors"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/node/containerspec"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/runtime/container"
	"github.com/skein-dev/skein/runtime/journal"
)

const (
	// journalSuffix follows the Pod's UID in the name of the directory with its cursors. The directory is
	// deleted with the Pod's record.
	journalSuffix = ".journal"
	journalRetry  = 5 * time.Second
)

// sendToJournal starts a sender for each new attempt of a container with the log driver journald.
func (w *podWorker) sendToJournal(ctx context.Context, pod *corev1.Pod, statuses []container.Status) {
	maps.DeleteFunc(w.journaled, func(id container.ID, _ bool) bool {
		removed := !slices.ContainsFunc(statuses, func(s container.Status) bool { return s.ID == id })
		if removed {
			_ = os.Remove(w.journalCursor(id)) // otherwise it is deleted with the Pod
		}
		return removed
	})

	for _, s := range statuses {
		settings, _ := podspec.ParseSettings(pod.Annotations[podspec.AnnotationSettings+s.ID.Name]) // the start reports errors
		c := containerspec.ContainerNamed(pod, s.ID.Name)
		if settings.LogDriver != podspec.LogJournald || w.journaled[s.ID] || c == nil || !w.mayUseJournal(pod) {
			continue
		}
		if w.journaled == nil {
			w.journaled = map[container.ID]bool{}
		}
		w.journaled[s.ID] = true

		sender := &journal.Sender{
			Source: journal.Source{ID: s.ID, Name: settings.LogName, Image: c.Image, Tag: settings.LogTag},
			Socket: journal.Socket, Cursor: w.journalCursor(s.ID), Logs: w.node.cfg.Driver.Logs,
		}
		if err := os.MkdirAll(filepath.Dir(sender.Cursor), 0o700); err != nil {
			w.log.Warn("cannot store the position in the journal", "err", err)
		}
		w.node.wg.Go(func() { w.runSender(ctx, pod, sender) })
	}
}

func (w *podWorker) journalCursor(id container.ID) string {
	return filepath.Join(w.node.records.dir, string(w.uid)+journalSuffix, id.Name+"."+strconv.Itoa(id.Attempt))
}

// mayUseJournal reports whether an administrator has placed the Pod's project. Programs of the host act on
// the journal, so other namespaces must not write to it.
func (w *podWorker) mayUseJournal(pod *corev1.Pod) bool {
	own, _ := object.PlacementOf(w.node.cfg.Replica.Store(), pod.Namespace) // grantOf reports errors
	return own != nil && w.node.records.dir != ""
}

// runSender retries until all output is sent, or the container is removed. It reports the first error.
func (w *podWorker) runSender(ctx context.Context, pod *corev1.Pod, sender *journal.Sender) {
	exists := func(s container.Status) bool { return s.ID == sender.Source.ID }
	for reported := false; ; reported = true {
		err := sender.Run(ctx)
		_, dirErr := os.Stat(filepath.Dir(sender.Cursor))
		isDeleted := errors.Is(err, container.ErrNotFound) || errors.Is(dirErr, fs.ErrNotExist)
		if err == nil || ctx.Err() != nil || isDeleted {
			return
		}
		if !reported {
			w.event(pod, corev1.EventTypeWarning, "FailedJournal", "container "+sender.Source.ID.Name+": "+err.Error())
		}

		select {
		case <-ctx.Done():
			return
		case <-time.After(journalRetry):
		}
		if !slices.ContainsFunc(w.node.statuses(w.uid), exists) {
			return
		}
	}
}
