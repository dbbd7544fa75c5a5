//go:build lab

package labtest

import (
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
)

// The destinations of the schedules in upgradeSchedulesFrom.
const (
	fullSchedule        = "s3://bucket/full"
	incrementalSchedule = "s3://bucket/incremental"
	volumeSchedule      = "s3://bucket/volumes"
)

// A claim's schedule and two cluster schedules run every minute, and one node is upgraded each
// minute. Every mix of versions must therefore create all three backups. The claims are mirrored,
// and their mirror processes remain those of the release.
func TestUpgradeFromReleaseMissesNoScheduledBackup(t *testing.T) {
	const everyMinute = "* * * * *"
	bucket, localURL := newMemoryBucket(t)
	current := bin
	bin = releasedBin(t, previousRelease)
	t.Cleanup(func() { bin = current })

	b := startBackupLab(t, "storageClassName: mirrored,")
	primary, secondary := b.mirrored("data").awaitInSync()
	endpoint := b.serveToNodes(bucket)
	b.useVolumeBucket(endpoint)
	b.skein("annotate", "pvc", "data", "skein.dev/backup="+everyMinute)

	useBucket(t, endpoint)
	b.skein("backup", "create", fullSchedule, "--recipient", b.key.recipient, "--schedule", everyMinute)
	b.skein("backup", "create", incrementalSchedule, "--recipient", b.key.recipient, "--schedule", everyMinute, "--incremental")
	useBucket(t, localURL)
	b.awaitFirstBackup(fullSchedule)
	b.awaitFirstBackup(incrementalSchedule)

	bin = current
	first := nextMinute()
	b.awaitBackupsOf(first)

	program := filepath.Join(current, "skeind")
	third := without(threeNodes, []string{primary, secondary})[0]
	for _, node := range []string{secondary, primary, third} {
		b.change()
		b.reload(node, program, b.programVersion(program))
		b.awaitBackupsOf(nextMinute())
	}

	b.change()
	b.saved["last"] = b.describeFiles("default")
	last := nextMinute()
	ids := b.awaitBackupsOf(last)
	if events := b.skein("events"); strings.Contains(events, "BackupFailed") {
		t.Errorf("a backup failed:\n%s", events)
	}

	// This also finds a backup that an upgraded node has deleted.
	for destination, backups := range b.scheduledBackups() {
		for minute := first; !minute.After(last); minute = minute.Add(time.Minute) {
			if backups[minute] == "" {
				t.Errorf("%s has no backup of %s, only %v", destination, minute.Format(time.TimeOnly), slices.Sorted(maps.Values(backups)))
			}
		}
	}

	b.skein("backup", "unschedule", fullSchedule)
	b.skein("backup", "unschedule", incrementalSchedule)
	b.shell("default", "touch /data/newer /logs/newer")
	b.skein("volume", "restore", "data", "--from", ids[volumeSchedule], "--replace")
	b.checkFiles("default", "last")
	for _, destination := range []string{fullSchedule, incrementalSchedule} {
		b.destination = destination
		b.saved[ids[destination]] = b.saved["last"]
		b.restore(ids[destination])
	}
}

func nextMinute() time.Time { return time.Now().UTC().Truncate(time.Minute).Add(time.Minute) }

// scheduledBackups returns the IDs of the backups by destination, and by their minute in UTC.
func (b *backupLab) scheduledBackups() map[string]map[time.Time]string {
	b.Helper()
	all := map[string]map[time.Time]string{fullSchedule: {}, incrementalSchedule: {}, volumeSchedule: {}}
	for _, destination := range []string{fullSchedule, incrementalSchedule} {
		for _, backup := range b.backups(destination) {
			all[destination][backup.Time.UTC().Truncate(time.Minute)] = backup.ID
		}
	}

	for _, id := range volumeBackupID.FindAllStringSubmatch(b.skein("volume", "backups", "data"), -1) {
		captured, err := time.Parse("2006-01-02T150405Z", id[1])
		b.check(err)
		all[volumeSchedule][captured.Truncate(time.Minute)] = id[1]
	}
	return all
}

// awaitBackupsOf waits until each schedule has the backup of a minute, and returns their IDs.
func (b *backupLab) awaitBackupsOf(minute time.Time) map[string]string {
	b.Helper()
	time.Sleep(time.Until(minute))

	ids := map[string]string{}
	b.await(mirrorTimeout, "the backups of "+minute.Format(time.TimeOnly), func() string {
		time.Sleep(time.Second) // listing is expensive
		for destination, backups := range b.scheduledBackups() {
			ids[destination] = backups[minute]
			if ids[destination] == "" {
				return fmt.Sprintf("%s has %v\n%s", destination, slices.Sorted(maps.Values(backups)), b.try("backup", "schedules").err)
			}
		}
		return ""
	})
	return ids
}
