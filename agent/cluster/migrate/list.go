package migrate

import "github.com/skein-dev/skein/agent/object"

// migrations is in the order in which they run. Append to it; never remove or reorder an entry.
// docs/contributing/migrations.md has the steps.
//
// Releases up to 0.7.0 converted these forms whenever they read or wrote an object, so a cluster of format
// 16 can still have any of them.
var migrations = []migration{
	{name: "volume states", before: 17, kinds: []string{object.KindPersistentVolume}, convert: moveVolumeState},
	{name: "volume assignments", before: 17, kinds: []string{object.KindNode}, convert: moveVolumeAssignment},
	{name: "default sizes of claims", before: 17, kinds: []string{object.KindPersistentVolumeClaim}, convert: markDefaultSize},
	{name: "managers of manifests", before: 17, kinds: appliedKinds, convert: mergeManifestManagers},
	{name: "temporary files", before: 17, files: removeTemporaryFiles},
}
