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
	"github.com/skein-dev/skein/agent/object/storage/backup"
)

// User settings on a PersistentVolumeClaim or claim template.
const (
	// AnnotationCopies is the number of replicas on other nodes: "0", "1" or "2".
	AnnotationCopies = "skein.dev/copies"
	// AnnotationOnNodeLoss sets what happens when the volume's node is lost: "wait", or fail over
	// after a delay, as in "copy-after=10m".
	AnnotationOnNodeLoss = "skein.dev/on-node-loss"
	// AnnotationSyncInterval is the pause between two syncs of a replica, such as "30s".
	AnnotationSyncInterval = "skein.dev/sync-interval"
)

// AnnotationShared is "true" on a claim that the replicas of a workload are meant to write to at
// the same time. It only turns warnings off.
const AnnotationShared = "volume.skein.dev/shared"

// SharedOnPurpose reports whether the user has declared that several Pods may write to a claim.
func SharedOnPurpose(c *corev1.PersistentVolumeClaim) bool {
	return c.Annotations[AnnotationShared] == "true" || Shared(c)
}

// User settings on a Pod or template that uses a volume. They are commands that run before and
// after replication, in the first container that mounts the volume. Each is a shell command line or
// a JSON array of arguments.
const (
	AnnotationBeforeCopy = "skein.dev/before-copy"
	AnnotationAfterCopy  = "skein.dev/after-copy"
)

// VolumeSettings are the annotations with which users configure volumes, replication and moves.
var VolumeSettings = []string{
	AnnotationCopies, AnnotationOnNodeLoss, AnnotationSyncInterval, AnnotationBeforeCopy, AnnotationAfterCopy, AnnotationImageFiles,
	AnnotationThin, AnnotationMirrored, AnnotationWhenFull,
}

// MaxReplicas is the maximum number of replicas of a volume.
const MaxReplicas = 2

// CheckVolumeSetting validates the value of one of the VolumeSettings.
func CheckVolumeSetting(key, value string) (err error) {
	switch key {
	case AnnotationCopies:
		_, err = parseReplicas(value)
	case AnnotationOnNodeLoss:
		_, _, err = parseOnNodeLoss(value)
	case AnnotationSyncInterval:
		_, err = parseSyncInterval(value)
	case AnnotationImageFiles:
		err = checkImageFiles(value)
	case AnnotationThin:
		err = checkThin(value)
	case AnnotationWhenFull:
		err = checkWhenFull(value)
	case AnnotationMirrored:
		err = checkMirrored(value)
	default:
		_, err = CopyCommand(value)
	}
	return err
}

// DesiredReplicas returns the number of replicas requested for a claim.
func DesiredReplicas(c *corev1.PersistentVolumeClaim) int {
	if core.IsEphemeralClaim(c) {
		return 0
	}
	n, err := parseReplicas(c.Annotations[AnnotationCopies])
	if err != nil {
		return 1 // unreachable: the value was validated
	}
	return n
}

func parseReplicas(text string) (int, error) {
	if text == "" {
		return 1, nil
	}
	if n, err := strconv.Atoi(text); err == nil && n >= 0 && n <= MaxReplicas && strconv.Itoa(n) == text {
		return n, nil
	}
	return 0, errors.New(`must be "0", "1" or "2"`)
}

// DefaultSyncInterval applies to most claims without AnnotationSyncInterval. Nodes extend it for
// volumes that are slow to sync.
const DefaultSyncInterval = 5 * time.Minute

// The range of AnnotationSyncInterval. Each sync pauses the Pods and commits a transaction.
const (
	minSyncInterval = 10 * time.Second
	maxSyncInterval = 24 * time.Hour
)

// SyncInterval returns the interval that a claim sets for its replicas, or 0 if it sets none.
func SyncInterval(c *corev1.PersistentVolumeClaim) time.Duration {
	interval, _ := parseSyncInterval(c.Annotations[AnnotationSyncInterval]) // a missing value is invalid
	return interval
}

func parseSyncInterval(text string) (time.Duration, error) {
	interval, err := time.ParseDuration(text)
	if err != nil || interval < minSyncInterval || interval > maxSyncInterval {
		return 0, errors.New(`must be a duration from 10s to 24h, such as "30s"`)
	}
	return interval, nil
}

// FailoverAfter reports whether a claim fails over automatically, and how long after its node is
// lost.
func FailoverAfter(c *corev1.PersistentVolumeClaim) (after time.Duration, auto bool) {
	after, auto, _ = parseOnNodeLoss(c.Annotations[AnnotationOnNodeLoss])
	return after, auto
}

// minFailoverDelay gives a node time to come back from a reboot.
const minFailoverDelay = time.Minute

func parseOnNodeLoss(text string) (after time.Duration, auto bool, err error) {
	if text == "" || text == "wait" {
		return 0, false, nil
	}
	delay, ok := strings.CutPrefix(text, "copy-after=")
	if after, err = time.ParseDuration(delay); !ok || err != nil {
		return 0, false, errors.New(`must be "wait" or a delay such as "copy-after=10m"`)
	}
	if after < minFailoverDelay {
		return 0, false, fmt.Errorf("copy-after must be at least %s", minFailoverDelay)
	}
	return after, true, nil
}

// CopyCommand parses the value of AnnotationBeforeCopy or AnnotationAfterCopy into arguments.
func CopyCommand(text string) ([]string, error) {
	if !strings.HasPrefix(strings.TrimSpace(text), "[") {
		if strings.TrimSpace(text) == "" {
			return nil, errors.New("must not be empty")
		}
		return []string{"/bin/sh", "-c", text}, nil
	}
	var args []string
	if err := json.Unmarshal([]byte(text), &args); err != nil || len(args) == 0 || args[0] == "" {
		return nil, errors.New(`must be a shell command or a JSON array such as ["pg_dump","-f","/backup/all.sql"]`)
	}
	return args, nil
}

// ClusterAnnotations are the PersistentVolume annotations that only the cluster writes.
var ClusterAnnotations = []string{
	AnnotationVolumeNew, AnnotationKeptUntil, AnnotationVolumeUnused, AnnotationVolumeDiscarded, AnnotationVolumeGeneration,
	AnnotationVolumeLeased, AnnotationVolumeFrom, AnnotationVolumeClaim,
	backup.AnnotationLast, backup.AnnotationState, AnnotationVolumeMirrored, AnnotationVolumeThin, AnnotationVolumeDeviceSize,
	AnnotationVolumeNotMirrored, AnnotationVolumeReplaced,
}

// A VolumeReplica is a copy of a volume's data on another node.
type VolumeReplica struct {
	Node string `json:"node"`
	// At is the point in time that the last complete replica represents. It is zero if there is
	// none yet.
	At    time.Time `json:"at,omitzero"`
	Bytes int64     `json:"bytes,omitempty"`
	Files int64     `json:"files,omitempty"`
	// Problem is why the replica is not being updated, and Since is when the problem started.
	Problem string    `json:"problem,omitempty"`
	Since   time.Time `json:"since,omitzero"`
	Full    bool      `json:"full,omitempty"` // the problem is that the node's disk lacks space
	// Lost is set when the node reports that it no longer has the replica. It is cleared when a new
	// replica is complete.
	Lost bool `json:"lost,omitempty"`
}

// Empty reports whether the volume was empty when it was replicated. Files includes the root
// directory.
func (c VolumeReplica) Empty() bool { return c.Files == 1 }

// A VolumeFailover records the failover of a directory volume.
type VolumeFailover struct {
	From  string    `json:"from"`
	To    string    `json:"to"`
	Cause string    `json:"cause"`
	At    time.Time `json:"at"`
	// LostAfter is the time of the data from which the volume resumed. It is zero if unknown.
	LostAfter time.Time `json:"lostAfter,omitzero"`
}

// A VolumeMove moves a volume to another node. The volume's Pods wait until it completes.
type VolumeMove struct {
	To string `json:"to"` // empty until a target node is found
	// Since is when the move was requested. It distinguishes moves to the same node.
	Since time.Time `json:"since,omitzero"`
	// Drain means that the move is canceled when the drain of the volume's node ends.
	Drain   bool   `json:"drain,omitempty"`
	Problem string `json:"problem,omitempty"` // why the move is blocked
	// Stopping is set once most of the data has been transferred. No more Pods that use the volume
	// are started, and the remaining changes are sent after the last one exits.
	Stopping bool `json:"stopping,omitempty"`
	// Convert is set if the data moves into the other kind of volume. To is then the owner.
	Convert Conversion `json:"convert,omitempty"`
	Percent int32      `json:"percent,omitempty"` // of a conversion's first copy, in steps of 10
}

// ReplicaOn returns the replica on a node, or nil.
func ReplicaOn(replicas []VolumeReplica, node string) *VolumeReplica {
	if i := slices.IndexFunc(replicas, func(c VolumeReplica) bool { return c.Node == node }); i >= 0 {
		return &replicas[i]
	}
	return nil
}

func annotate(v *corev1.PersistentVolume, name, text string) {
	if v.Annotations == nil {
		v.Annotations = map[string]string{}
	}
	v.Annotations[name] = text
}
