package clusterbackups

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"time"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/api/backupdestinations"
	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/internal/backup/clusterbackup"
	"github.com/skein-dev/skein/internal/backup/s3bucket"
	"github.com/skein-dev/skein/internal/backup/sftpstore"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func placeOf(spec *cluster.BackupScheduleSpec, keys *scheduleKeys) backupdestinations.Place {
	return backupdestinations.Place{Destination: spec.Destination, Node: spec.Node, Keys: keys.Keys}
}

// openSchedule returns the store of a schedule. It does not access it.
func (s *Server) openSchedule(b *cluster.BackupSchedule) (clusterbackup.Store, *scheduleKeys, error) {
	keys := &scheduleKeys{}
	if err := s.Destinations.Unseal(b, keys); err != nil {
		return nil, nil, err
	}
	if b.Spec.HasDisks() {
		dest, err := s.Destinations.Open(placeOf(&b.Spec, keys))
		return dest, keys, err
	}
	bucket, err := s.openBucket(&b.Spec, keys)
	return bucket, keys, err
}

func (s *Server) openBucket(spec *cluster.BackupScheduleSpec, keys *scheduleKeys) (*clusterbackup.Bucket, error) {
	return clusterbackup.OpenBucket(spec.Destination, s3bucket.Config{
		Endpoint: spec.Endpoint, Region: spec.Region, Transport: s.transport, AddressingStyle: keys.AddressingStyle,
		AccessKey: keys.AccessKey, SecretKey: keys.SecretKey, SessionToken: keys.SessionToken, CABundle: keys.CABundle,
		Retrying: func(err error, wait time.Duration) {
			s.Log.Warn("retrying a request to a backup bucket", "wait", wait, "err", err)
		},
	})
}

// checkDestination checks that this node can use the destination of a new schedule, and completes spec and
// keys. It returns the schedule's name.
func (s *Server) checkDestination(ctx context.Context, spec *cluster.BackupScheduleSpec, keys *scheduleKeys, target *skeinv1.ScheduleTarget) (name string, _ error) {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	if spec.HasDisks() {
		return s.checkDisk(ctx, spec, keys, target)
	}

	bucket, err := s.openBucket(spec, keys)
	if err != nil {
		return "", backend.BadRequest("%v", err)
	}
	spec.Destination = bucket.String()
	if _, err := bucket.List(ctx); err != nil {
		return "", refuse(bucketHint(err), "node %s cannot use the bucket: %v; nothing was changed", s.Cfg.Name, err)
	}
	return scheduleName(spec), nil
}

func (s *Server) checkDisk(ctx context.Context, spec *cluster.BackupScheduleSpec, keys *scheduleKeys, target *skeinv1.ScheduleTarget) (name string, _ error) {
	place, err := s.Destinations.Resolve(ctx, spec.Destination, target)
	if err != nil && !errors.Is(err, sftpstore.ErrKeyRefused) {
		return "", err
	}
	if err == nil {
		_, err = s.Destinations.Inspect(ctx, place)
	}
	if err != nil {
		return "", refuse(bucketHint(err), "cannot use the destination: %v; nothing was changed", err)
	}
	spec.Destination = place.Destination
	spec.Node = place.Node
	keys.Keys = place.Keys

	// The name of a restored schedule is derived from that of a lost node.
	existing, err := s.Destinations.SchedulesAt(place)
	for _, b := range existing {
		if b.Spec.Namespace == spec.Namespace {
			return b.Name, nil
		}
	}
	return scheduleName(spec), err
}

// scheduleName returns a name that is the same for all schedules that would write the same backups
// to the same place.
func scheduleName(spec *cluster.BackupScheduleSpec) string {
	sum := sha256.Sum256([]byte(spec.Endpoint + spec.Node + "\x00" + spec.Destination + "\x00" + spec.Namespace))
	if spec.Namespace == "" {
		return fmt.Sprintf("cluster-%x", sum[:4])
	}
	return fmt.Sprintf("%s-%x", spec.Namespace, sum[:4])
}

// InspectDisk returns the disk that is now at the destination of a schedule, which is not a bucket.
func (s *Server) InspectDisk(ctx context.Context, b *cluster.BackupSchedule) (cluster.BackupDisk, error) {
	keys := &scheduleKeys{}
	if err := s.Destinations.Unseal(b, keys); err != nil {
		return cluster.BackupDisk{}, err
	}

	disk, err := s.Destinations.Inspect(ctx, placeOf(&b.Spec, keys))
	if hint := bucketHint(err); hint != "" {
		err = fmt.Errorf("%w; %s", err, hint)
	}
	return cluster.BackupDisk{ID: disk.ID, HasData: disk.HasData}, err
}

// describeTarget returns nil for a bucket.
func (s *Server) describeTarget(b *cluster.BackupSchedule) *skeinv1.ScheduleTargetInfo {
	if !b.Spec.HasDisks() {
		return nil
	}
	keys := &scheduleKeys{}
	if s.Cfg.Sealer != nil {
		_ = s.Destinations.Unseal(b, keys) // the next backup reports the error
	}
	return s.Destinations.Describe(placeOf(&b.Spec, keys))
}

func bucketHint(err error) string {
	if failed, ok := errors.AsType[*s3bucket.Error](err); ok {
		return failed.Remedy()
	}
	return backupdestinations.Hint(err)
}
