package backup

import (
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// Annotations that the leader writes on a PersistentVolume.
const (
	// AnnotationLast shows the ID of the last backup to clients that read PersistentVolumes.
	AnnotationLast = "skein.dev/last-backup"
	// AnnotationState shows the backup State to clients that read PersistentVolumes. It is absent
	// for StateOK.
	AnnotationState = "skein.dev/last-backup-state"
)

// BackedUp is the condition that shows a Status on a PersistentVolumeClaim.
const BackedUp corev1.PersistentVolumeClaimConditionType = "BackedUp"

// A Status describes the backups of a volume.
type Status struct {
	// Due is the scheduled time of the last scheduled backup. It is zero until there has been one.
	Due time.Time `json:"due,omitzero"`
	// ID, At and Bytes describe the last backup, scheduled or on demand. Older builds leave At zero.
	ID    string    `json:"id,omitempty"`
	At    time.Time `json:"at,omitzero"`
	Bytes int64     `json:"bytes,omitempty"`
	// Problem is why scheduled backups have been failing since Since.
	Problem string    `json:"problem,omitempty"`
	Since   time.Time `json:"since,omitzero"`
	// Overdue is the due time of a backup that should have finished by now.
	Overdue time.Time `json:"overdue,omitzero"`
	// Damage is why the backup DamagedID failed verification at DamagedAt. The next full backup
	// clears all three fields.
	Damage    string    `json:"damage,omitempty"`
	DamagedID string    `json:"damagedID,omitempty"`
	DamagedAt time.Time `json:"damagedAt,omitzero"`
	// Verified is when the newest backup last passed verification.
	Verified      time.Time `json:"verified,omitzero"`
	RestoreTested bool      `json:"restoreTested,omitempty"`
	// VerifyProblem is why the scheduled verification could not run.
	VerifyProblem string `json:"verifyProblem,omitempty"`
	// DamagedData is true if the last backup has data that was already damaged on the volume. IntactID
	// is then the last backup without such data, if there is one.
	DamagedData bool   `json:"damagedData,omitempty"`
	IntactID    string `json:"intactID,omitempty"`
	// ClusterID and ClusterAt describe the last cluster backup that contains the volume, and
	// ClusterLocation the last one without damaged data. All other fields describe the backups in the
	// claim's own bucket.
	ClusterID       string    `json:"clusterID,omitempty"`
	ClusterAt       time.Time `json:"clusterAt,omitzero"`
	ClusterLocation Location  `json:"clusterLocation,omitzero"`
	// ClusterDamagedData is like DamagedData, for ClusterID.
	ClusterDamagedData bool `json:"clusterDamagedData,omitempty"`
}

// A Location has the arguments with which a cluster backup was created, for the commands that restore
// from it. Its paths are on the computer that ran that command. Only administrators may see it.
type Location struct {
	Destination    string `json:"destination,omitempty"`
	PassphraseFile string `json:"passphraseFile,omitempty"` // empty if unknown
	// ID and Started describe that backup. They are zero if every known backup has damaged data.
	ID      string    `json:"id,omitempty"`
	Started time.Time `json:"started,omitzero"`
}

// LastIntact returns the ID of the last backup in the claim's bucket without damaged data, or "".
func (s *Status) LastIntact() string {
	if s.DamagedData {
		return s.IntactID
	}
	return s.ID
}

// A State is the most serious problem of a Status.
type State string

// The values of State.
const (
	StateOK         State = ""
	StateDamaged    State = "damaged"
	StateFailed     State = "failed"
	StateOverdue    State = "overdue"
	StateUnverified State = "unverified"
)

// State returns the most serious problem and its description.
func (s *Status) State() (State, string) {
	switch {
	case s.Damage != "" && s.Problem != "":
		return StateDamaged, "verification failed: " + s.Damage + "; the new backup failed: " + s.Problem
	case s.Damage != "":
		return StateDamaged, "verification failed: " + s.Damage
	case s.Problem != "":
		return StateFailed, s.Problem
	case !s.Overdue.IsZero():
		return StateOverdue, "the backup scheduled for " + s.Overdue.UTC().Format(time.RFC3339) + " is overdue"
	case s.VerifyProblem != "":
		return StateUnverified, "the backup cannot be verified: " + s.VerifyProblem
	}
	return StateOK, ""
}

// DataTime returns the point in time that the last backup represents, or the zero time if there is
// no backup.
func (s *Status) DataTime() time.Time {
	if s.At.IsZero() && s.ID != "" {
		return s.Due
	}
	return s.At
}

// Info returns the status as the API shows it, or nil if there is nothing to show.
func (s *Status) Info() *skeinv1.VolumeBackupInfo {
	state, problem := s.State()
	if s.ID == "" && s.ClusterID == "" && state == StateOK {
		return nil
	}
	info := &skeinv1.VolumeBackupInfo{Id: s.ID, State: string(state), Problem: problem, RestoreTested: s.RestoreTested, ClusterBackup: s.ClusterID}
	for _, at := range []time.Time{s.DataTime(), s.ClusterAt} {
		if !at.IsZero() {
			info.At = max(info.At, at.Unix())
		}
	}
	if !s.Verified.IsZero() {
		info.VerifiedAt = s.Verified.Unix()
	}
	return info
}

// An Event is an event to record on the claim whose Status has changed.
type Event struct{ Type, Reason, Message string }

// Warning returns an Event of type Warning.
func Warning(reason, message string) Event {
	return Event{corev1.EventTypeWarning, reason, clip(message)}
}

// clip limits the length of a message that is stored.
func clip(text string) string {
	const limit = 500
	if len(text) > limit {
		return strings.ToValidUTF8(text[:limit], "") + "…"
	}
	return text
}

func stamp(t time.Time) time.Time { return t.UTC().Truncate(time.Second) }

// Stored records a new backup.
func (s *Status) Stored(out *skeinv1.StoreVolumeResponse) (events []Event) {
	const maxWarnings = 3
	b := out.GetBackup()
	intact := s.LastIntact()
	s.DamagedData = b.GetDamagedData()
	s.IntactID = ""
	if s.DamagedData {
		s.IntactID = intact
	}

	s.ID = b.GetId()
	s.At = stamp(time.UnixMilli(b.GetMomentUnixMs()))
	s.Bytes = b.GetSize()
	s.Problem = ""
	s.Since = time.Time{}
	if b.GetBase() == "" {
		s.clearDamage()
	}
	if out.GetDamage() != "" {
		events = append(events, Warning("BackupDamaged", out.GetDamage()+"; all data was stored again"))
	}
	for _, notice := range out.GetNotices()[:min(len(out.GetNotices()), maxWarnings)] {
		events = append(events, Warning("BackupWarning", notice))
	}
	return append(events, Event{corev1.EventTypeNormal, "BackedUp", "created backup " + s.ID})
}

// Failed records that a scheduled backup has failed.
func (s *Status) Failed(cause error, now time.Time) []Event {
	if s.Problem == "" {
		s.Since = stamp(now)
	}
	s.Problem = clip(cause.Error())
	return []Event{Warning("BackupFailed", s.Problem)}
}

// Checked records the result of a verification.
func (s *Status) Checked(out *skeinv1.VerifyBackupResponse, now time.Time) []Event {
	id := out.GetBackup().GetId()
	if out.GetProblem() != "" {
		if s.Damage == "" {
			s.DamagedAt = stamp(now)
		}
		s.Damage = clip(out.GetProblem())
		s.DamagedID = id
		s.Verified = time.Time{}
		s.RestoreTested = false
		s.VerifyProblem = ""
		return []Event{Warning("BackupVerificationFailed", out.GetProblem())}
	}
	if id == s.DamagedID {
		s.clearDamage()
	}
	if id >= s.ID {
		s.Verified = stamp(now)
		s.RestoreTested = out.GetNotRestored() == ""
		s.VerifyProblem = ""
	}
	message := fmt.Sprintf("restored backup %s as a test; all files match their checksums", id)
	if out.GetNotRestored() != "" {
		message = fmt.Sprintf("backup %s matches its checksums; no restore was tested: %s", id, out.GetNotRestored())
	}
	return []Event{{corev1.EventTypeNormal, "BackupVerified", message}}
}

// CheckFailed records that a scheduled verification could not run.
func (s *Status) CheckFailed(cause error) []Event {
	s.VerifyProblem = clip(cause.Error())
	return []Event{Warning("BackupNotVerified", s.VerifyProblem)}
}

func (s *Status) clearDamage() {
	s.Damage = ""
	s.DamagedID = ""
	s.DamagedAt = time.Time{}
}

// Follow clears the problems of scheduled backups and verifications that the plan no longer has.
// The plan may be nil.
func (s *Status) Follow(p *Plan) {
	if p == nil || p.Verify == nil {
		s.VerifyProblem = ""
	}
	if p != nil && p.Schedule != nil {
		return
	}
	// A claim that is backed up only on demand keeps the result of a verification.
	if p == nil || !s.Due.IsZero() {
		s.clearDamage()
	}
	s.At = s.DataTime()
	s.Due = time.Time{}
	s.Problem = ""
	s.Since = time.Time{}
	s.Overdue = time.Time{}
}

// Annotate sets AnnotationLast and AnnotationState on the volume.
func (s *Status) Annotate(volume *corev1.PersistentVolume) {
	state, _ := s.State()
	for key, value := range map[string]string{AnnotationLast: s.ID, AnnotationState: string(state)} {
		if value == "" {
			delete(volume.Annotations, key)
		} else {
			metav1.SetMetaDataAnnotation(&volume.ObjectMeta, key, value)
		}
	}
}

var conditionReasons = map[State]string{
	StateOK: "Stored", StateDamaged: "VerificationFailed", StateFailed: "BackupFailed", StateOverdue: "BackupOverdue", StateUnverified: "NotVerified",
}

// SetCondition sets or removes the BackedUp condition of the volume's claim.
func (s *Status) SetCondition(claim *corev1.PersistentVolumeClaim, now time.Time) {
	isOurs := func(c corev1.PersistentVolumeClaimCondition) bool { return c.Type == BackedUp }
	state, problem := s.State()
	if s.ID == "" && state == StateOK {
		claim.Status.Conditions = slices.DeleteFunc(claim.Status.Conditions, isOurs)
		return
	}
	c := corev1.PersistentVolumeClaimCondition{
		Type: BackedUp, Status: corev1.ConditionTrue, Reason: conditionReasons[state], Message: "the last backup is " + s.ID,
		LastTransitionTime: metav1.Time{Time: stamp(now)}, LastProbeTime: metav1.Time{Time: s.DataTime()},
	}
	if s.ID == "" {
		c.Message = "there is no backup yet"
	}
	if state != StateOK {
		c.Status = corev1.ConditionFalse
		c.Message = c.Message + ": " + problem
	}
	i := slices.IndexFunc(claim.Status.Conditions, isOurs)
	if i < 0 {
		claim.Status.Conditions = append(claim.Status.Conditions, c)
		return
	}
	if old := claim.Status.Conditions[i]; old.Status == c.Status {
		c.LastTransitionTime = old.LastTransitionTime
	}
	claim.Status.Conditions[i] = c
}
