package clusterbackups

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"connectrpc.com/connect/v2"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/api/backupdestinations"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/agent/object/schedule"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/backup/clusterbackup"
	"github.com/skein-dev/skein/internal/backup/exclude"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const (
	probeTimeout   = 30 * time.Second // for checking the destination when a schedule is stored
	maxKeepSeconds = 100 * 365 * 24 * 60 * 60
)

// scheduleKeys is the plaintext of BackupScheduleSpec.SealedKeys.
type scheduleKeys struct {
	AccessKey    string            `json:"accessKey"`
	SecretKey    string            `json:"secretKey"`
	SessionToken string            `json:"sessionToken,omitempty"`
	CABundle     []byte            `json:"caBundle,omitempty"`
	Backup       clusterbackup.Key `json:"backup"`
	Fingerprint  []byte            `json:"fingerprint,omitempty"` // see clusterbackup.Incremental

	AddressingStyle string `json:"addressingStyle,omitempty"` // see s3bucket.Config

	backupdestinations.Keys
}

func sealPurpose(name string) string { return cluster.BackupKeysPurpose(name) }

// PutBackupSchedule implements ClusterBackupService.
func (h *handler) PutBackupSchedule(ctx context.Context, req *skeinv1.PutBackupScheduleRequest) (*skeinv1.PutBackupScheduleResponse, error) {
	next, err := h.newSchedule(ctx, req)
	if err != nil {
		return nil, err
	}
	out := &skeinv1.PutBackupScheduleResponse{}
	if next.Spec.Incremental && h.startsFreshSet(ctx, next) {
		out.Notices = append(out.Notices, clusterbackup.FreshSetNotice)
	}

	var old *cluster.BackupSchedule
	if row, ok := h.Cfg.Consensus.Store().Get(object.KeyOf(next)); ok {
		if old, err = object.Decode[cluster.BackupSchedule](row); err != nil {
			return nil, err
		}
	}
	out.Replaced = old != nil
	if old != nil && !req.GetExcludeChosen() {
		next.Spec.Exclude = old.Spec.Exclude
	}
	out.Notices = append(out.Notices, mergeSettings(&next.Spec, old, req)...)
	notices, err := h.reviewRetention(ctx, next, old)
	if err != nil {
		return nil, err
	}

	_, err = h.Store.Change(ctx, h.Writer(ctx), store.Options{}, store.Change{Key: object.KeyOf(next), Edit: func(live object.Object) (object.Object, error) {
		current, exists := live.(*cluster.BackupSchedule)
		if !exists {
			return next, nil
		}
		if old == nil || current.UID != old.UID {
			return nil, refuse("run the command again", "another command has just changed backup schedule %s; nothing was changed", next.Name)
		}

		next.Status = h.inheritedStatus(current)
		if next.Spec.CheckedPercent() != current.Spec.CheckedPercent() {
			next.Status.Check.Cursor = "" // the new share has other packs
		}
		return next, nil
	}})
	if err != nil {
		return nil, err
	}
	out.Notices = append(out.Notices, notices...)
	out.Schedule = h.scheduleInfo(next)
	return out, nil
}

// newSchedule validates a request and checks that this node can use the destination. The returned
// schedule has a new UID and no status, so that a backup with the new settings is due at once.
func (s *Server) newSchedule(ctx context.Context, req *skeinv1.PutBackupScheduleRequest) (*cluster.BackupSchedule, error) {
	if s.Cfg.Sealer == nil {
		return nil, store.ErrNoSealer
	}
	now := s.Cfg.Now()
	cron, err := cluster.ParseBackupSchedule(req.GetSchedule())
	if err != nil {
		hint := "use a cron schedule such as '0 3 * * *'"
		if invalid := (*schedule.Error)(nil); errors.As(err, &invalid) && invalid.Hint != "" {
			hint = invalid.Hint
		}
		return nil, backend.Errorf(connect.CodeInvalidArgument, backend.ExitUsage, hint, "invalid schedule %q: %v", req.GetSchedule(), err)
	}
	if cron.Next(now).IsZero() {
		return nil, backend.BadRequest("the schedule %q would never run", req.GetSchedule())
	}
	if err := s.checkRetention(req); err != nil {
		return nil, err
	}
	if err := s.validateCheckPercent(req); err != nil {
		return nil, err
	}
	if ns := req.GetNamespace(); ns != "" {
		if _, ok := s.Cfg.Consensus.Store().Get(state.Key{Kind: object.KindNamespace, Name: ns}); !ok {
			return nil, backend.NoSuchObject(&skeinv1.ObjectRef{Kind: object.KindNamespace, Name: ns})
		}
	}
	if _, err := exclude.Parse(req.GetExclude()); err != nil {
		return nil, backend.BadRequest("%v", err)
	}
	keys := &scheduleKeys{
		AccessKey: req.GetAccessKey(), SecretKey: req.GetSecretKey(), SessionToken: req.GetSessionToken(), CABundle: req.GetCaBundle(),
		Backup: clusterbackup.Key{Recipient: req.GetRecipient(), Encrypted: req.GetEncryptedKey()}, Fingerprint: req.GetKeyFingerprint(),
		AddressingStyle: req.GetAddressingStyle(),
	}
	if err := keys.Backup.Validate(); err != nil {
		return nil, backend.BadRequest("%v", err)
	}
	spec := cluster.BackupScheduleSpec{
		Destination: req.GetDestination(), Namespace: req.GetNamespace(), Schedule: req.GetSchedule(),
		Keep: seconds(requestedKeep(req)), Endpoint: req.GetEndpoint(), Region: req.GetRegion(),
		Incremental: len(keys.Fingerprint) > 0, Exclude: req.GetExclude(),
	}
	spec.CheckPacks = spec.Incremental
	spec.PassphraseFile = usablePath(req.GetPassphraseFile())
	name, err := s.checkDestination(ctx, &spec, keys, req.GetTarget())
	if err != nil {
		return nil, err
	}
	plain, err := json.Marshal(keys)
	if err != nil {
		return nil, err
	}
	if spec.SealedKeys, err = s.Cfg.Sealer.Seal(plain, sealPurpose(name)); err != nil {
		return nil, err
	}
	meta := metav1.ObjectMeta{Name: name, UID: types.UID(s.Cfg.UID()), CreationTimestamp: metav1.NewTime(now).Rfc3339Copy()}
	return &cluster.BackupSchedule{ObjectMeta: meta, Spec: spec}, nil
}

func unixOrZero(t metav1.Time) int64 {
	if t.IsZero() {
		return 0
	}
	return t.Unix()
}

func (s *Server) scheduleInfo(b *cluster.BackupSchedule) *skeinv1.BackupScheduleInfo {
	now := s.Cfg.Now()
	gaps := &b.Status.Gaps
	info := &skeinv1.BackupScheduleInfo{
		Name: b.Name, Destination: b.Spec.Destination, Namespace: b.Spec.Namespace, Schedule: b.Spec.Schedule,
		KeepSeconds: int64(b.Spec.Keep.Seconds()), LastBackup: b.Status.LastBackup, Error: b.Status.Error, Overdue: b.Overdue(now), Paused: b.Spec.Paused,
		Incremental: b.Spec.Incremental, Retention: retentionInfo(&b.Spec), LastSuccessUnix: unixOrZero(b.Status.LastCompleteTime()),
		MissingClaims: gaps.MissingClaims, MissingImages: gaps.MissingImages, UnfrozenClaims: gaps.Unfrozen, HostPaths: gaps.HostPaths, Notes: gaps.Notes(),
		VerifiedBackup: b.Status.VerifiedBackup, VerifiedUnix: unixOrZero(b.Status.Verified),
		PacksCheckedUnix: unixOrZero(b.Status.Check.Finished), CheckError: b.Status.Check.Error, DamagedBackups: int64(b.Status.Damaged),
		CheckPercent: new(int32(b.Spec.CheckedPercent())), Exclude: b.Spec.Exclude, MissingPaths: gaps.MissingPaths,
	}
	info.Target = s.describeTarget(b)
	info.Notes = append(info.Notes, b.Status.DiskNotes(now)...)
	if gaps.Incomplete() && b.Status.Error == "" {
		info.Incomplete = true
		info.Error = fmt.Sprintf("backup %s lacks %s: %s", b.Status.LastBackup, gaps.DescribeMissing(), gaps.Reason)
	}
	if due, err := b.Due(now); err == nil {
		info.NextUnix = due.Unix()
	}
	return info
}

// ListBackupSchedules implements ClusterBackupService.
func (h *handler) ListBackupSchedules(ctx context.Context, _ *skeinv1.ListBackupSchedulesRequest) (*skeinv1.ListBackupSchedulesResponse, error) {
	paused, err := h.pausedInNamespaces()
	if err != nil {
		return nil, err
	}
	out := &skeinv1.ListBackupSchedulesResponse{
		PausedVolumeSchedules: paused,
		SupportsRetention:     true,
		SupportsCheckPercent:  true,
	}
	for _, row := range h.Cfg.Consensus.Store().List(cluster.KindBackupSchedule, "", "") {
		b, err := object.Decode[cluster.BackupSchedule](row)
		if err != nil {
			return nil, err
		}
		out.Schedules = append(out.Schedules, h.scheduleInfo(b))
	}
	return out, nil
}

// DeleteBackupSchedule implements ClusterBackupService.
func (h *handler) DeleteBackupSchedule(ctx context.Context, req *skeinv1.DeleteBackupScheduleRequest) (*skeinv1.DeleteBackupScheduleResponse, error) {
	key := state.Key{Kind: cluster.KindBackupSchedule, Name: req.GetName()}
	if _, ok := h.Cfg.Consensus.Store().Get(key); !ok {
		return nil, backend.Errorf(connect.CodeNotFound, backend.ExitFailed, `list the schedules with "skein backup schedules"`, "backup schedule %q not found", req.GetName())
	}
	if _, err := h.Store.Change(ctx, h.Writer(ctx), store.Options{}, store.Deletion(key, store.DeleteOptions{Direct: true})); err != nil {
		return nil, err
	}
	return &skeinv1.DeleteBackupScheduleResponse{}, nil
}

func (s *Server) incremental(keys *scheduleKeys) (*clusterbackup.Incremental, error) {
	secret, err := s.backupSecret()
	newKey := func() (clusterbackup.Key, error) { return keys.Backup, nil }
	return &clusterbackup.Incremental{Secret: secret, Fingerprint: keys.Fingerprint, NewKey: newKey}, err
}

// startsFreshSet reports whether a schedule cannot use the packs in its destination. It ignores errors,
// because the first backup reports them.
func (s *Server) startsFreshSet(ctx context.Context, b *cluster.BackupSchedule) bool {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	dest, keys, err := s.openSchedule(b)
	if err != nil {
		return false
	}
	inc, err := s.incremental(keys)
	if err != nil {
		return false
	}
	fresh, _ := clusterbackup.StartsFreshSet(ctx, dest, inc)
	return fresh
}
