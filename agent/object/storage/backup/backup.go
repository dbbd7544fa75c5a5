// Package backup reads when the data of a claim is backed up, and where to.
//
// A claim says when and where by annotations, as its other settings are; what it leaves out, its
// namespace says for all of its claims. A Secret of the same namespace has the keys, by the names
// that every S3 tool reads from its environment:
//
//	skein create secret generic volume-backup --from-literal=AWS_ACCESS_KEY_ID=… --from-literal=AWS_SECRET_ACCESS_KEY=…
//	skein annotate namespace default skein.dev/backup='0 3 * * *' skein.dev/backup-to=s3://bucket/prefix
//
// There is no default for the whole cluster: its keys would be in the hands of whoever may write a
// claim in any namespace, as they choose the server that is shown them. Nor is there a kind of
// object for schedules: there would be a second place to look at for each claim.
package backup

import (
	"cmp"
	"errors"
	"fmt"
	"net/url"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// What a person may write on a PersistentVolumeClaim, on a claim template, or on a Namespace.
const (
	// AnnotationSchedule is when, as cron has it and in UTC: "0 3 * * *", "@daily"; "never" on a claim
	// of a namespace that has a schedule.
	AnnotationSchedule = "skein.dev/backup"
	// AnnotationTo is where: "s3://bucket/prefix".
	AnnotationTo = "skein.dev/backup-to"
	// AnnotationSecret names the Secret with the keys; "volume-backup" if it is not there.
	AnnotationSecret = "skein.dev/backup-secret"
	// AnnotationKeep is for how long backups are kept, in days: "30d", which is the default.
	AnnotationKeep = "skein.dev/backup-keep"
	// AnnotationVerify is the schedule on which the newest backup is verified, or "never". By default
	// scheduled backups are verified once a week.
	AnnotationVerify = "skein.dev/backup-verify"
)

// FormatVerify is the first stored format whose builds accept AnnotationVerify, AnnotationLast and
// AnnotationState.
const FormatVerify = 12

// Settings are these annotations.
var Settings = []string{AnnotationSchedule, AnnotationTo, AnnotationSecret, AnnotationKeep, AnnotationVerify}

const (
	defaultSecret = "volume-backup"
	defaultKeep   = "30d"
	never         = "never"
	maxKeepDays   = 36_500
	defaultVerify = interval(7 * 24 * time.Hour)
)

// A Plan is when the data of a claim is backed up, and where to.
type Plan struct {
	Schedule Schedule // nil: only when asked for
	Verify   Schedule // nil: only on demand
	Bucket   string
	Prefix   string // of all claims, without a slash at its end
	Secret   string
	Keep     time.Duration
}

// Check says what is wrong with the value of one of Settings.
func Check(key, value string) (err error) {
	switch key {
	case AnnotationSchedule, AnnotationVerify:
		_, err = parseSchedule(value)
	case AnnotationTo:
		_, _, err = place(value)
	case AnnotationKeep:
		_, err = keep(value)
	case AnnotationSecret:
		if value == "" {
			err = errors.New("want the name of a Secret in the same namespace")
		}
	}
	return err
}

// OptsOut reports whether a claim's annotations exclude it from the backups of its group.
func OptsOut(claim map[string]string) bool { return claim[AnnotationSchedule] == never }

// PlanOf returns the plan of a claim, given its annotations, those of its namespace and those of the
// other claims in its consistency group. It returns nil if none of them names a bucket.
//
// A claim without a bucket or a schedule takes them from the first claim of its group that has them.
func PlanOf(claim, namespace map[string]string, group ...map[string]string) (*Plan, error) {
	settings := map[string]string{}
	for _, key := range Settings {
		settings[key] = cmp.Or(claim[key], namespace[key])
	}
	for _, other := range group {
		if settings[AnnotationTo] == "" && other[AnnotationTo] != "" {
			for _, key := range []string{AnnotationTo, AnnotationSecret, AnnotationKeep, AnnotationVerify} {
				settings[key] = cmp.Or(claim[key], other[key], namespace[key])
			}
		}
		if own := settings[AnnotationSchedule]; !OptsOut(claim) && !OptsOut(other) && (own == "" || own == never) {
			settings[AnnotationSchedule] = cmp.Or(other[AnnotationSchedule], own)
		}
	}
	if settings[AnnotationTo] == "" {
		if at := settings[AnnotationSchedule]; at != "" && at != never {
			return nil, fmt.Errorf("%s is set, but %s is not: set it to s3://bucket/prefix", AnnotationSchedule, AnnotationTo)
		}
		return nil, nil
	}
	p := &Plan{Secret: cmp.Or(settings[AnnotationSecret], defaultSecret)}
	var errs [4]error
	p.Bucket, p.Prefix, errs[0] = place(settings[AnnotationTo])
	p.Keep, errs[1] = keep(cmp.Or(settings[AnnotationKeep], defaultKeep))
	p.Schedule, errs[2] = parseSchedule(cmp.Or(settings[AnnotationSchedule], never))
	if text := settings[AnnotationVerify]; text != "" {
		p.Verify, errs[3] = parseSchedule(text)
	} else if p.Schedule != nil {
		p.Verify = defaultVerify
	}
	return p, errors.Join(errs[:]...)
}

func place(text string) (bucket, prefix string, err error) {
	u, err := url.Parse(text)
	if err != nil || u.Scheme != "s3" || u.Host == "" || u.User != nil || u.RawQuery != "" || u.Fragment != "" {
		return "", "", errors.New("want s3://bucket/prefix; keys and the address of the server are in a Secret")
	}
	return u.Host, strings.Trim(path.Clean("/"+u.Path), "/"), nil
}

func keep(text string) (time.Duration, error) {
	days, is := strings.CutSuffix(text, "d")
	n, err := strconv.Atoi(days)
	if !is || err != nil || n < 1 || n > maxKeepDays {
		return 0, errors.New("want a number of days, like 30d")
	}
	return time.Duration(n) * 24 * time.Hour, nil
}

// minPassphrase is as that of snapshots of the cluster, in bytes.
const minPassphrase = 12

// secretKeys are the keys that the Secret may have.
var secretKeys = []string{
	"AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN", "AWS_REGION", "AWS_ENDPOINT_URL", "AGE_RECIPIENTS", "AGE_PASSPHRASE", "AGE_IDENTITY",
}

// Target returns where the backups of a claim are, with what opens it. No error tells a value of
// the Secret.
func (p *Plan) Target(namespace, claim string, secret map[string][]byte) (*skeinv1.BackupTarget, error) {
	of := func(key string) string { return strings.TrimSpace(string(secret[key])) }
	for key := range secret {
		if !slices.Contains(secretKeys, key) {
			return nil, fmt.Errorf("secret %s: unknown key %s: there are %s", p.Secret, key, strings.Join(secretKeys, ", "))
		}
	}
	for _, key := range secretKeys[:2] {
		if of(key) == "" {
			return nil, fmt.Errorf("secret %s: %s is missing", p.Secret, key)
		}
	}
	t := &skeinv1.BackupTarget{
		Bucket: p.Bucket, Prefix: strings.TrimPrefix(p.Prefix+"/", "/") + namespace + "/" + claim + "/",
		AccessKey: of("AWS_ACCESS_KEY_ID"), SecretKey: of("AWS_SECRET_ACCESS_KEY"), SessionToken: of("AWS_SESSION_TOKEN"),
		Region: of("AWS_REGION"), Endpoint: of("AWS_ENDPOINT_URL"), Passphrase: of("AGE_PASSPHRASE"), Identity: of("AGE_IDENTITY"),
	}
	if text := of("AGE_RECIPIENTS"); text != "" {
		t.Recipients = strings.Fields(strings.ReplaceAll(text, ",", " "))
	}
	switch {
	case t.GetPassphrase() != "" && len(t.GetRecipients()) > 0:
		return nil, fmt.Errorf("secret %s: AGE_PASSPHRASE and AGE_RECIPIENTS exclude each other", p.Secret)
	case t.GetPassphrase() != "" && len(t.GetPassphrase()) < minPassphrase:
		return nil, fmt.Errorf("secret %s: AGE_PASSPHRASE has less than %d characters", p.Secret, minPassphrase)
	}
	return t, nil
}
