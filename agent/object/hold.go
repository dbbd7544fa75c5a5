package object

import (
	"encoding/json"
	"fmt"
	"strings"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/consensus/state"
)

// A Hold describes a deleted object that waits for another program to remove its finalizers.
type Hold struct {
	Key        state.Key
	Since      time.Time
	Finalizers []string
	Writer     string // last writer of the object, or ""

	own []string // the garbage collector's finalizers, which must stay
}

// HoldOf returns the hold on an object, or nil if there is none.
func HoldOf(key state.Key, meta metav1.Object) *Hold {
	if meta.GetDeletionTimestamp() == nil {
		return nil
	}
	h := &Hold{Key: key, Since: meta.GetDeletionTimestamp().Time}
	for _, f := range meta.GetFinalizers() {
		if f == metav1.FinalizerOrphanDependents || f == metav1.FinalizerDeleteDependents {
			h.own = append(h.own, f)
		} else {
			h.Finalizers = append(h.Finalizers, f)
		}
	}
	if len(h.Finalizers) == 0 {
		return nil
	}
	if obj, ok := meta.(Object); ok {
		h.Writer, _ = LastChanged(obj)
	}
	return h
}

// Problem names the object, its finalizers and its last writer.
func (h *Hold) Problem() string {
	text := fmt.Sprintf("%s/%s", strings.ToLower(h.Key.Kind), h.Key.Name)
	if h.Key.Namespace != "" {
		text += " in namespace " + h.Key.Namespace
	}

	text += " waits for the finalizer"
	if len(h.Finalizers) > 1 {
		text += "s"
	}
	text += " " + strings.Join(h.Finalizers, ", ")
	if h.Writer != "" {
		text += " (last changed by " + h.Writer + ")"
	}
	return text
}

// Command returns the command that removes the finalizers.
func (h *Hold) Command() string {
	own, _ := json.Marshal(h.own) // a list of strings always encodes
	name := h.Key.Name
	if strings.Trim(name, "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789.:-_") != "" { // the names of roles may contain almost anything
		name = "'" + strings.ReplaceAll(name, "'", `'\''`) + "'"
	}
	if h.Key.Namespace != "" {
		name += " -n " + h.Key.Namespace
	}
	return fmt.Sprintf(`skein patch %s/%s -p '{"metadata":{"finalizers":%s}}' --type merge`, strings.ToLower(h.Key.Kind), name, own)
}

// String returns the problem and its remedy.
func (h *Hold) String() string {
	return h.Problem() + "; if the responsible controller is gone for good, run: " + h.Command()
}
