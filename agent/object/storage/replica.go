package storage

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/storage/backup"
)

// FormatVolumeCopies is the stored format whose builds know copies and moves of volumes.
const FormatVolumeCopies = kind.FormatReleased + 2

// What a person may write on a PersistentVolumeClaim, or on a claim template.
const (
	// AnnotationCopies is on how many other nodes a copy of the data is kept: "0", "1" or "2".
	AnnotationCopies = "skein.dev/copies"
	// AnnotationOnNodeLoss says what becomes of the data's work when its node is lost: "wait",
	// or "copy-after=10m".
	AnnotationOnNodeLoss = "skein.dev/on-node-loss"
)

// What a person may write on a Pod, or on the template of one, that uses a volume: commands that
// its first container that mounts the volume runs before a copy is made, and after it. Each is a
// line for a shell, or a JSON list of arguments.
const (
	AnnotationBeforeCopy = "skein.dev/before-copy"
	AnnotationAfterCopy  = "skein.dev/after-copy"
)

// VolumeSettings are the annotations by which a person steers volumes, their copies and moves.
var VolumeSettings = []string{AnnotationCopies, AnnotationOnNodeLoss, AnnotationBeforeCopy, AnnotationAfterCopy, AnnotationImageFiles}

// MaxCopies is on how many other nodes a copy can be kept.
const MaxCopies = 2

// CheckVolumeSetting says what is wrong with the value of one of VolumeSettings.
func CheckVolumeSetting(key, value string) (err error) {
	switch key {
	case AnnotationCopies:
		_, err = copiesOf(value)
	case AnnotationOnNodeLoss:
		_, _, err = onNodeLoss(value)
	case AnnotationImageFiles:
		err = checkImageFiles(value)
	default:
		_, err = CopyCommand(value)
	}
	return err
}

// CopiesWanted returns on how many other nodes a person wants a copy of a claim's data.
func CopiesWanted(c *corev1.PersistentVolumeClaim) int {
	if core.GoesWithPod(c) {
		return 0
	}
	n, err := copiesOf(c.Annotations[AnnotationCopies])
	if err != nil {
		return 1 // it was checked when it was written
	}
	return n
}

func copiesOf(text string) (int, error) {
	if text == "" {
		return 1, nil
	}
	if n, err := strconv.Atoi(text); err == nil && n >= 0 && n <= MaxCopies && strconv.Itoa(n) == text {
		return n, nil
	}
	return 0, errors.New(`want "0", "1" or "2"`)
}

// CopyAfter tells whether the work on a claim's data goes on from its copy by itself, and how long
// after its node was lost.
func CopyAfter(c *corev1.PersistentVolumeClaim) (after time.Duration, itself bool) {
	after, itself, _ = onNodeLoss(c.Annotations[AnnotationOnNodeLoss])
	return after, itself
}

// minCopyAfter leaves a node time to come back from a restart.
const minCopyAfter = time.Minute

func onNodeLoss(text string) (after time.Duration, itself bool, err error) {
	if text == "" || text == "wait" {
		return 0, false, nil
	}
	span, is := strings.CutPrefix(text, "copy-after=")
	if after, err = time.ParseDuration(span); !is || err != nil {
		return 0, false, errors.New(`want "wait", or "copy-after=10m"`)
	}
	if after < minCopyAfter {
		return 0, false, fmt.Errorf("want copy-after of %s or more", minCopyAfter)
	}
	return after, true, nil
}

// CopyCommand returns the arguments of a command as AnnotationBeforeCopy has it.
func CopyCommand(text string) ([]string, error) {
	if !strings.HasPrefix(strings.TrimSpace(text), "[") {
		if strings.TrimSpace(text) == "" {
			return nil, errors.New("want a command")
		}
		return []string{"/bin/sh", "-c", text}, nil
	}
	var args []string
	if err := json.Unmarshal([]byte(text), &args); err != nil || len(args) == 0 || args[0] == "" {
		return nil, errors.New(`want a line for a shell, or a JSON list like ["pg_dump","-f","/backup/all.sql"]`)
	}
	return args, nil
}

// AnnotationVolumeGeneration is on a PersistentVolume, and counts the owners that its data has
// had. A node with a lower generation on disk has the data of an earlier owner.
const AnnotationVolumeGeneration = "skein.dev/volume-generation"

// VolumeFacts are the annotations of a PersistentVolume that the cluster alone writes.
var VolumeFacts = []string{
	AnnotationVolumeNew, AnnotationKeptUntil, AnnotationVolumeUnused, AnnotationVolumeDiscarded, AnnotationVolumeGeneration, AnnotationVolumeCopies, AnnotationVolumeMove,
	AnnotationVolumeLeased, AnnotationVolumePods, AnnotationVolumeAsides, AnnotationVolumeFrom, AnnotationVolumeClaim, backup.AnnotationStatus,
	backup.AnnotationLast, backup.AnnotationState,
}

// A VolumeCopy is the copy of a volume's data on another node.
type VolumeCopy struct {
	Node string `json:"node"`
	// At is the moment of the volume that the last whole copy has; the zero time if there is
	// none yet.
	At    time.Time `json:"at,omitzero"`
	Bytes int64     `json:"bytes,omitempty"`
	Files int64     `json:"files,omitempty"`
	// Problem is why there is no newer one, and Since when that began.
	Problem string    `json:"problem,omitempty"`
	Since   time.Time `json:"since,omitzero"`
	// Lost is true from when the node reports that it no longer has the replica until the next one.
	Lost bool `json:"lost,omitempty"`
}

// Empty tells whether the volume had nothing in it at the moment of its copy. The folder itself
// is among the files.
func (c VolumeCopy) Empty() bool { return c.Files == 1 }

// A VolumeMove takes a volume to another node. Its Pods wait for its end.
type VolumeMove struct {
	To string `json:"to"` // empty while no node is found for it
	// Since is when it was asked for, and tells it from others to the same node.
	Since time.Time `json:"since,omitzero"`
	// Drain is true of one that ends with the drain of the volume's node.
	Drain   bool   `json:"drain,omitempty"`
	Problem string `json:"problem,omitempty"` // what keeps it from going on
	// Stopping is true once the bulk of the data is there: no Pod that uses the volume is
	// started any more, and what the last one leaves is sent after it.
	Stopping bool `json:"stopping,omitempty"`
}

// CopyOn returns the copy of a volume on a node, nil if there is none.
func CopyOn(copies []VolumeCopy, node string) *VolumeCopy {
	if i := slices.IndexFunc(copies, func(c VolumeCopy) bool { return c.Node == node }); i >= 0 {
		return &copies[i]
	}
	return nil
}

// VolumeGeneration returns how often a volume has got another owner, 1 at first.
func VolumeGeneration(v *corev1.PersistentVolume) int64 {
	n, err := strconv.ParseInt(v.Annotations[AnnotationVolumeGeneration], 10, 64)
	if err != nil || n < 1 {
		return 1
	}
	return n
}

// SetVolumeGeneration writes how often a volume has got another owner.
func SetVolumeGeneration(v *corev1.PersistentVolume, n int64) {
	annotate(v, AnnotationVolumeGeneration, strconv.FormatInt(n, 10))
}

func annotate(v *corev1.PersistentVolume, name, text string) {
	if v.Annotations == nil {
		v.Annotations = map[string]string{}
	}
	v.Annotations[name] = text
}
