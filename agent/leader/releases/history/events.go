package history

import (
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/leader/releases/observe"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/consensus/state"
)

// Event records an Event about the Deployment or the Namespace of a History.
func (c *Catalog) Event(h *Copy, eventType, reason, text string) {
	key := state.Key{Kind: object.KindNamespace, Name: h.Namespace}
	if !h.IsProject() {
		key = observe.DeploymentKey(h.Namespace, release.DeploymentOf(h.Name))
	}
	if row, ok := c.term.Store.Get(key); ok {
		about := controller.Subject{Kind: key.Kind, ApiVersion: object.KindsByName[key.Kind].APIVersion, Namespace: key.Namespace, Name: key.Name, Uid: row.UID}
		c.term.Events.Add(controller.NewEvent(about, eventType, reason, text))
	}
}

// AnnounceUndo records the Event for an undo that has just ended.
func (c *Catalog) AnnounceUndo(h *Copy) {
	u := h.LastUndo
	if u.Problem != "" {
		c.Event(h, corev1.EventTypeWarning, "UndoFailed", "did not return to "+h.Label(u.To)+": "+u.Problem)
		return
	}

	text := u.User + " returned to " + h.Label(u.To)
	if u.SetAside != "" {
		text += " with its data; the newer data is in snapshot " + u.SetAside
	} else if u.Discard {
		text += " with its data, and discarded the newer data"
	}
	c.Event(h, corev1.EventTypeNormal, "Undone", text)
}
