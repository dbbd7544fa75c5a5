//go:build lab

package labtest

import (
	"bytes"
	"path/filepath"
	"regexp"
)

// A fileKind is a kind of file in a node's data directory.
type fileKind struct {
	name    string
	pattern string // a regular expression for the whole path below the data directory

	only        func(s *sweptShop, path string) bool // selects the files to damage; nil for all
	at          string                               // damage the places that hold this text
	onOtherNode bool                                 // damage a node other than n1, which has the Pods
	needsPeers  bool                                 // a single node has no such file

	// result is expected on any cluster, and alone instead of it on one node.
	result, alone *damageResult
	// listedAs is the path under which the guarantees list a kind whose damage stays unnoticed.
	listedAs string
}

func (k fileKind) matches(name string) bool {
	if compiledKinds[k.pattern] == nil {
		compiledKinds[k.pattern] = regexp.MustCompile("^(" + k.pattern + ")$")
	}
	return compiledKinds[k.pattern].MatchString(name)
}

var compiledKinds = map[string]*regexp.Regexp{}

// resultOn returns nil if a cluster of that size has no such file.
func (k fileKind) resultOn(nodes int) *damageResult {
	switch {
	case nodes == 1 && (k.onOtherNode || k.needsPeers):
		return nil
	case nodes == 1 && k.alone != nil:
		return k.alone
	}
	return k.result
}

// A damageBatch holds kinds that are damaged together. It must not have two that replace each other.
type damageBatch struct {
	name         string
	whileRunning bool // only the agent is stopped for the damage
	kinds        []fileKind
}

// memoryDirs hold only mounts of memory, and state that a boot discards.
var memoryDirs = []string{"run", "keeper/memory"}

const (
	copyFiles      = `persistent/\.mirrors/pvc-[^/]+/`
	directoryFiles = `persistent/pvc-[^/]+/`
	replicaFiles   = `persistent/\.copies/pvc-[^/]+/`
	identityFiles  = `identity/(node\.key|node\.crt|ca\.crt|sealing\.key|identity\.json)`
	layerFiles     = `images/snapshots/snapshots/\d+/fs/`
)

var fileKinds = []damageBatch{
	{name: "metadata", kinds: []fileKind{
		{name: "node key", pattern: `identity/node\.key`, result: restored},
		{name: "node certificate", pattern: `identity/node\.crt`, result: restored},
		{name: "CA certificate", pattern: `identity/ca\.crt`, result: restored},
		{name: "sealing key", pattern: `identity/sealing\.key`, result: restored},
		{name: "identity", pattern: `identity/identity\.json`, result: restored},
		{name: "format", pattern: `format`, result: restored},
		{name: "generation", pattern: `(raft/)?cluster-epoch`, result: restored},
		{name: "incarnation", pattern: `epoch`, result: rewritten},
		{name: "local state", pattern: `replica`, result: rewritten},
		{name: "router Secrets", pattern: `router-secrets`, result: rewritten},
		{name: "disk reserve", pattern: `\.reserve`, result: harmless},
		{name: "inner disk marker", pattern: `persistent/\.id`, result: restored},
		{name: "directory volume identity", pattern: directoryFiles + `volume\.json`, result: restored},
		{name: "mirror metadata", pattern: copyFiles + `copy\.json`, result: rewritten},
		{name: "snapshot catalog", pattern: copyFiles + `snapshots\.json`, result: snapshotKept},
		{name: "mirror bitmap", pattern: copyFiles + `dirty`, result: rewritten},
		{name: "replica state", pattern: replicaFiles + `copy\.json`, onOtherNode: true, result: replicaSynced},
		{name: "image metadata", pattern: `images/meta\.db`, at: "library/shell", result: harmless},
		{name: "volume name", pattern: `persistent/(\.[a-z]+/)?pvc-[^/]+/name\.json`, result: rewritten},
		{name: "record of what has run", pattern: `persistent/\.projects/[^/]+\.json`, result: rewritten},
		{name: "second copy of the state", pattern: `state-copy`, result: rewritten},
		{name: "backup cache", pattern: `backups/[^/]+\.cache-.+`, result: backupWorks},
	}},
	{name: "duplicates", kinds: []fileKind{
		{name: "duplicates of the identity", pattern: identityFiles + `\.dup`, result: restored},
		{name: "duplicates of format and generation", pattern: `(format|(raft/)?cluster-epoch)\.dup`, result: restored},
		{name: "outer disk marker", pattern: `persistent\.id`, result: restored},
		{name: "duplicate of a directory volume identity", pattern: directoryFiles + `volume\.json\.dup`, result: restored},
		{name: "duplicates of mirror metadata", pattern: copyFiles + `(copy|snapshots)\.json\.dup`, result: rewritten},
		{name: "previous mirror metadata", pattern: copyFiles + `(copy|snapshots)\.json(\.dup)?\.spare`, result: harmless},
		{name: "duplicate of a replica state", pattern: replicaFiles + `copy\.json\.dup`, onOtherNode: true, result: replicaSynced},
		{name: "volume index", pattern: directoryFiles + `index`, needsPeers: true, result: replicaSynced},
		{name: "replica index", pattern: replicaFiles + `index`, onOtherNode: true, result: replicaSynced},
		{name: "metadata of a mirror", pattern: copyFiles + `(copy\.json|snapshots\.json|dirty)`, onOtherNode: true, result: snapshotKept},
		{name: "snapshotter metadata", pattern: `images/snapshots/metadata\.db`, at: "/sha256:", result: imagesRebuilt},
		{name: "checksums", pattern: copyFiles + `undo\.sums`, result: noFalseAlarm},
		{name: "Raft watermark", pattern: `raft/watermark`, result: rewritten},
		{name: "image store marker", pattern: `images/open-in`, result: harmless},
	}},
	{name: "records", kinds: append([]fileKind{
		{name: "duplicates of disk markers", pattern: `persistent(/)?\.id\.dup`, result: restored},
		{name: "unpacked layer", pattern: layerFiles + `.+`, only: named("version"), result: restored},
		{name: "container file system", pattern: layerFiles + `.+`, only: named("unread"), result: unnoticed, listedAs: "images/snapshots"},
		{name: "emptyDir data", pattern: `volumes/.+`, result: unnoticed, listedAs: "volumes"},
		{name: "directory volume data", pattern: directoryFiles + `data/.+`, only: named("unread"), result: unnoticed, listedAs: "persistent/VOLUME/data"},
		{name: "directory replica data", pattern: replicaFiles + `data/.+`, only: named("unread"), onOtherNode: true, result: unnoticed, listedAs: "persistent/.copies/VOLUME/data"},
		{name: "image of a mirror", pattern: copyFiles + `image`, only: isOfDB, at: currentOrders, onOtherNode: true, result: mirrorRepaired},
		{name: "host path records", pattern: `host-paths\.json`, result: unnoticed, listedAs: "host-paths.json"},
		{name: "log archive", pattern: `history/[0-9a-f-]+`, result: harmless},
		{name: "usage history", pattern: `usage/\d+`, result: harmless},
		{name: "audit log", pattern: `audit/audit\.log.*`, result: unnoticed, listedAs: "audit"},
		{name: "router log", pattern: `router/(router|access)\.\d\.log`, result: unnoticed, listedAs: "router"},
	}, containerKinds...)},
	{name: "running", whileRunning: true, kinds: containerKinds[:4]},
	{name: "contents", kinds: []fileKind{
		{name: "image blob", pattern: `images/content/blobs/sha256/[0-9a-f]+`, only: isTopLayer, result: restored, alone: imageLost},
		{name: "snapshot data", pattern: copyFiles + `undo\.[0-9a-f]{16}`, only: holding(earlierOrders), at: earlierOrders, result: snapshotKept, alone: snapshotLost},
		{name: "local file version", pattern: `files/[^/]+/[^/]+`, only: holding("first-page"), at: "first-page", result: undoWorks, alone: versionLost},
	}},
	{name: "volume", kinds: []fileKind{
		{name: "image of a primary", pattern: copyFiles + `image`, only: isOfDB, at: currentOrders, result: primaryRepaired, alone: volumeRestored},
	}},
	{name: "raft-log", kinds: []fileKind{
		{name: "Raft log segment", pattern: `raft/log/[0-9a-f-]+\.wal`, result: raftRepaired, alone: raftRecovered},
	}},
	{name: "raft-metadata", kinds: []fileKind{
		{name: "Raft log metadata", pattern: `raft/log/wal-meta\.db`, at: "NextSegmentID", result: raftRepaired, alone: raftRecovered},
	}},
	{name: "raft-snapshot", kinds: []fileKind{
		{name: "Raft snapshot", pattern: `raft/snapshots/[^/]+/state\.bin`, result: raftRepaired, alone: raftRecovered},
	}},
	{name: "raft-snapshot-metadata", kinds: []fileKind{
		{name: "Raft snapshot metadata", pattern: `raft/snapshots/[^/]+/meta\.json`, at: `"Index":`, result: raftRepaired, alone: raftRecovered},
	}},
}

var containerKinds = []fileKind{
	{name: "container state", pattern: `containers/[^/]+/[^/]+/(spec|process|exit)\.json`, result: harmless},
	{name: "sandbox state", pattern: `containers/[^/]+/sandbox\.json`, result: harmless},
	{name: "Pod record", pattern: `records/[^/]+\.json`, result: unnoticed, listedAs: "records"},
	{name: "container log", pattern: `keeper/logs/.+`, result: unnoticed, listedAs: "keeper/logs"},
	{name: "shim state", pattern: `keeper/(agent\.(pid|ready|state)|keeper\.pid|features|reload|lock)`, result: harmless},
}

// unsweptKinds exist only during an operation, or after an event that the shop has not had.
var unsweptKinds = []fileKind{
	{name: "temporary file", pattern: `(.+/)?\.[^/]+\.new|\.probe|\.touch`},
	{name: "partial download", pattern: `images/content/ingest/.+`},
	{name: "key of encrypted Pod traffic", pattern: `identity/wireguard\.pem(\.dup)?`},
	{name: "marker of an abandoned Raft log", pattern: `raft/abandoned`},
	{name: "upgrade", pattern: `maintenance/.+`},
	{name: "overlay of a trial", pattern: `overlays/.+`},
	{name: "index of a volume backup", pattern: `backups/[^/]+\.index`},
	{name: "data of a deleted or moved volume", pattern: `persistent/(\.(deleted-|staged-|aside/)|\.mirrors/\.retired-).+`},
	{name: "note about the host", pattern: `router-ports|vxlan-fallback|quorum-incident\.json|logfiles/.+`},
	{name: "marker of a new or removed node", pattern: `authority\.sealed|removed`},
	{name: "exit status", pattern: `keeper/exits/.+`},
	{name: "lease", pattern: `keeper/leases/.+`},
	{name: "damaged image metadata", pattern: `images/damaged\..+`},
	{name: "previous Raft log", pattern: `(raft\.(epoch|damaged)-[^/]+|raft/damaged-[^/]+)/.+|state-copy\..+`},
	{name: "record of damaged blocks", pattern: copyFiles + `(damage\.json(\.dup)?(\.spare)?|replaced)`},
}

func named(base string) func(*sweptShop, string) bool {
	return func(_ *sweptShop, path string) bool { return filepath.Base(path) == base }
}

func holding(text string) func(*sweptShop, string) bool {
	return func(_ *sweptShop, path string) bool { return bytes.Contains(readStart(path), []byte(text)) }
}

func isTopLayer(s *sweptShop, path string) bool { return filepath.Base(path) == s.topLayer }

func isOfDB(s *sweptShop, path string) bool { return filepath.Base(filepath.Dir(path)) == s.db }
