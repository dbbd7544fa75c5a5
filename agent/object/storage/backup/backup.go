// Package backup parses the schedule and destination of a claim's backups.
//
// Like a claim's other settings, they are annotations on the claim. Annotations on the namespace
// provide defaults for all its claims. A Secret in the same namespace holds the credentials, under
// the environment variable names that S3 tools use:
//
//	skein create secret generic volume-backup --from-literal=AWS_ACCESS_KEY_ID=… --from-literal=AWS_SECRET_ACCESS_KEY=…
//	skein annotate namespace default skein.dev/backup='0 3 * * *' skein.dev/backup-to=s3://bucket/prefix
//
// There is no cluster-wide default. A claim's author chooses the server that receives the
// credentials, so anyone who can write a claim in any namespace could steal them. There is no
// separate kind for schedules either, because each claim's settings would then be in two places.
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

// User settings on a PersistentVolumeClaim, claim template or Namespace.
const (
	// AnnotationSchedule is a cron schedule in UTC, such as "0 3 * * *" or "@daily". "never"
	// excludes a claim from its namespace's schedule.
	AnnotationSchedule = "skein.dev/backup"
	// AnnotationTo is the destination: "s3://bucket/prefix".
	AnnotationTo = "skein.dev/backup-to"
	// AnnotationSecret names the Secret with the credentials. The default is "volume-backup".
	AnnotationSecret = "skein.dev/backup-secret"
	// AnnotationKeep is the retention period in days. The default is "30d".
	AnnotationKeep = "skein.dev/backup-keep"
	// AnnotationVerify is the schedule on which the newest backup is verified, or "never". By default
	// scheduled backups are verified once a week.
	AnnotationVerify = "skein.dev/backup-verify"
)

// Settings lists the annotations that configure backups.
var Settings = []string{AnnotationSchedule, AnnotationTo, AnnotationSecret, AnnotationKeep, AnnotationVerify}

const (
	defaultSecret = "volume-backup"
	defaultKeep   = "30d"
	never         = "never"
	maxKeepDays   = 36_500
	defaultVerify = interval(7 * 24 * time.Hour)
)

// A Plan is the schedule and destination of a claim's backups.
type Plan struct {
	Schedule Schedule // nil: only on demand
	Verify   Schedule // nil: only on demand
	Bucket   string
	Prefix   string // shared by all claims; no trailing slash
	Secret   string
	Keep     time.Duration
	// Paused means that a restore brought the destination from another cluster, which may still use it.
	Paused bool
}

// Check validates the value of one of the Settings.
func Check(key, value string) (err error) {
	switch key {
	case AnnotationSchedule, AnnotationVerify:
		_, err = parseSchedule(value)
	case AnnotationTo:
		_, _, err = parseDestination(value)
	case AnnotationKeep:
		_, err = parseKeep(value)
	case AnnotationSecret:
		if value == "" {
			err = errors.New("must be the name of a Secret in the same namespace")
		}
	}
	return err
}

// OptsOut reports whether a claim's annotations exclude it from the backups of its group.
func OptsOut(claim map[string]string) bool { return claim[AnnotationSchedule] == never }

// PlanOf returns the backup plan of a claim. Its arguments are the annotations of the claim, of its
// namespace and of the other claims in its consistency group. It returns nil if none of these
// annotations names a bucket.
//
// A claim without a bucket or a schedule takes the missing setting from the first claim of its
// group that has one.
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
		if schedule := settings[AnnotationSchedule]; schedule != "" && schedule != never {
			return nil, fmt.Errorf("%s is set, but %s is not: set it to s3://bucket/prefix", AnnotationSchedule, AnnotationTo)
		}
		return nil, nil
	}
	p := &Plan{Secret: cmp.Or(settings[AnnotationSecret], defaultSecret)}
	var errs [4]error
	p.Bucket, p.Prefix, errs[0] = parseDestination(settings[AnnotationTo])
	p.Keep, errs[1] = parseKeep(cmp.Or(settings[AnnotationKeep], defaultKeep))
	p.Schedule, errs[2] = parseSchedule(cmp.Or(settings[AnnotationSchedule], never))
	if text := settings[AnnotationVerify]; text != "" {
		p.Verify, errs[3] = parseSchedule(text)
	} else if p.Schedule != nil {
		p.Verify = defaultVerify
	}
	return p, errors.Join(errs[:]...)
}

func parseDestination(text string) (bucket, prefix string, err error) {
	u, err := url.Parse(text)
	if err != nil || u.Scheme != "s3" || u.Host == "" || u.User != nil || u.RawQuery != "" || u.Fragment != "" {
		return "", "", errors.New("must be s3://bucket/prefix; put the credentials and the endpoint in the Secret")
	}
	return u.Host, strings.Trim(path.Clean("/"+u.Path), "/"), nil
}

func parseKeep(text string) (time.Duration, error) {
	days, ok := strings.CutSuffix(text, "d")
	n, err := strconv.Atoi(days)
	if !ok || err != nil || n < 1 || n > maxKeepDays {
		return 0, errors.New("must be a number of days, such as 30d")
	}
	return time.Duration(n) * 24 * time.Hour, nil
}

// minPassphrase is the minimum passphrase length in bytes, as for cluster snapshots.
const minPassphrase = 12

// secretKeys are the keys that the Secret may have.
var secretKeys = []string{
	"AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN", "AWS_REGION", "AWS_ENDPOINT_URL", "AWS_CA_BUNDLE",
	"AWS_S3_ADDRESSING_STYLE",
	"AGE_RECIPIENTS", "AGE_PASSPHRASE", "AGE_IDENTITY",
}

// Target returns the location of a claim's backups and the credentials to access it. Its errors
// never include the Secret's values.
func (p *Plan) Target(namespace, claim string, secret map[string][]byte) (*skeinv1.BackupTarget, error) {
	value := func(key string) string { return strings.TrimSpace(string(secret[key])) }
	for key := range secret {
		if !slices.Contains(secretKeys, key) {
			return nil, fmt.Errorf("secret %s: unknown key %s; valid keys: %s", p.Secret, key, strings.Join(secretKeys, ", "))
		}
	}
	for _, key := range secretKeys[:2] {
		if value(key) == "" {
			return nil, fmt.Errorf("secret %s: %s is missing", p.Secret, key)
		}
	}
	t := &skeinv1.BackupTarget{
		Bucket: p.Bucket, Prefix: strings.TrimPrefix(p.Prefix+"/", "/") + namespace + "/" + claim + "/",
		AccessKey: value("AWS_ACCESS_KEY_ID"), SecretKey: value("AWS_SECRET_ACCESS_KEY"), SessionToken: value("AWS_SESSION_TOKEN"),
		Region: value("AWS_REGION"), Endpoint: value("AWS_ENDPOINT_URL"), Passphrase: value("AGE_PASSPHRASE"), Identity: value("AGE_IDENTITY"),
		AddressingStyle: value("AWS_S3_ADDRESSING_STYLE"),
	}
	if text := value("AWS_CA_BUNDLE"); text != "" {
		t.CaBundle = []byte(text)
	}
	if text := value("AGE_RECIPIENTS"); text != "" {
		t.Recipients = strings.Fields(strings.ReplaceAll(text, ",", " "))
	}
	switch {
	case t.GetPassphrase() != "" && len(t.GetRecipients()) > 0:
		return nil, fmt.Errorf("secret %s: AGE_PASSPHRASE and AGE_RECIPIENTS are mutually exclusive", p.Secret)
	case t.GetPassphrase() != "" && len(t.GetPassphrase()) < minPassphrase:
		return nil, fmt.Errorf("secret %s: AGE_PASSPHRASE must have at least %d characters", p.Secret, minPassphrase)
	}
	return t, nil
}
