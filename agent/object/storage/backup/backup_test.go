package backup

import (
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/testing/protocmp"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func TestSettings(t *testing.T) {
	for key, tt := range map[string]struct{ good, bad []string }{
		AnnotationSchedule: {good: []string{"0 3 * * *", "*/15 * * * *", "@daily", "never"}, bad: []string{"", "daily", "0 3 * *", "61 * * * *", "0 0 31 2 *", "@every 1s", "0 0 3 * * *"}},
		AnnotationTo:       {good: []string{"s3://bucket", "s3://bucket/a/b/"}, bad: []string{"", "bucket", "https://bucket", "s3://", "s3://key:secret@bucket", "s3://b?endpoint=x"}},
		AnnotationKeep:     {good: []string{"1d", "365d"}, bad: []string{"", "0d", "-1d", "30", "30h", "99999999d"}},
		AnnotationSecret:   {good: []string{"keys"}, bad: []string{""}},
	} {
		for _, v := range tt.good {
			if err := Check(key, v); err != nil {
				t.Errorf("Check(%s, %q) = %v, want nil", key, v, err)
			}
		}
		for _, v := range tt.bad {
			if Check(key, v) == nil {
				t.Errorf("%s=%q was accepted", key, v)
			}
		}
	}
}

func TestClaimOverridesNamespace(t *testing.T) {
	ns := map[string]string{AnnotationSchedule: "0 3 * * *", AnnotationTo: "s3://bucket/all"}
	p, err := PlanOf(map[string]string{AnnotationTo: "s3://other", AnnotationKeep: "7d"}, ns)
	if err != nil || p.Bucket != "other" || p.Prefix != "" || p.Secret != "volume-backup" || p.Keep != 7*24*time.Hour || p.Schedule == nil {
		t.Errorf("PlanOf = %+v, %v; want the claim's bucket and retention with the namespace's schedule", p, err)
	}
	if p, err := PlanOf(map[string]string{AnnotationSchedule: "never"}, ns); err != nil || p == nil || p.Schedule != nil {
		t.Errorf("schedule never: PlanOf = %+v, %v; want a plan without a schedule", p, err)
	}
	if p, err := PlanOf(nil, nil); p != nil || err != nil {
		t.Errorf("no settings: PlanOf = %+v, %v; want nil", p, err)
	}
	if _, err := PlanOf(map[string]string{AnnotationSchedule: "@daily"}, nil); err == nil || !strings.Contains(err.Error(), AnnotationTo) {
		t.Errorf("schedule without destination: got %v, want an error that names %s", err, AnnotationTo)
	}
}

func TestTarget(t *testing.T) {
	p := &Plan{Bucket: "b", Prefix: "p", Secret: "keys"}
	secret := map[string][]byte{"AWS_ACCESS_KEY_ID": []byte("id\n"), "AWS_SECRET_ACCESS_KEY": []byte("hidden"), "AGE_RECIPIENTS": []byte("age1a, age1b\n")}
	secret["AWS_S3_ADDRESSING_STYLE"] = []byte("virtual")
	got, err := p.Target("default", "data", secret)
	want := &skeinv1.BackupTarget{Bucket: "b", Prefix: "p/default/data/", AccessKey: "id", SecretKey: "hidden", Recipients: []string{"age1a", "age1b"}, AddressingStyle: "virtual"}
	if diff := cmp.Diff(want, got, protocmp.Transform()); err != nil || diff != "" {
		t.Errorf("Target: error %v, (-want +got):\n%s", err, diff)
	}
	for key, value := range map[string]string{"AWS_SECRET_ACCESS_KEY": "", "AGE_PASSPHRASE": "hidden and long", "aws_region": "hidden"} {
		bad := map[string][]byte{key: []byte(value)}
		for k, v := range secret {
			if k != key {
				bad[k] = v
			}
		}
		if _, err := p.Target("default", "data", bad); err == nil || strings.Contains(err.Error(), "hidden") || !strings.Contains(err.Error(), key) {
			t.Errorf("Target with %s=%q returned %v, want an error that names the key and omits the values", key, value, err)
		}
	}
}

func TestDue(t *testing.T) {
	p, err := PlanOf(map[string]string{AnnotationSchedule: "0 3 * * *", AnnotationTo: "s3://b"}, nil)
	if err != nil {
		t.Fatal(err)
	}
	at := func(text string) time.Time {
		if text == "" {
			return time.Time{}
		}
		out, err := time.Parse("01-02 15:04", text)
		if err != nil {
			t.Fatal(err)
		}
		return out
	}
	for name, tt := range map[string]struct {
		last, now string
		due, next string
		missed    int
	}{
		"first is due immediately":      {"", "05-10 14:30", "05-10 14:30", "05-11 03:00", 0},
		"not yet":                       {"05-10 14:30", "05-11 02:59", "", "05-11 03:00", 0},
		"now":                           {"05-10 14:30", "05-11 03:00", "05-11 03:00", "05-12 03:00", 0},
		"each scheduled time runs once": {"05-11 03:00", "05-11 03:00", "", "05-12 03:00", 0},
		"late":                          {"05-11 03:00", "05-12 17:00", "05-12 03:00", "05-13 03:00", 0},
		"several times were missed":     {"05-11 03:00", "05-15 17:00", "05-15 03:00", "05-16 03:00", 3},
		"clock set back slightly":       {"05-11 03:00", "05-11 02:50", "05-10 03:00", "05-11 03:00", 0},
		"clock set back six months":     {"11-11 03:00", "05-11 02:50", "05-10 03:00", "05-11 03:00", 0},
	} {
		due, next, missed := p.Due(at(tt.last), at(tt.now))
		if !due.Equal(at(tt.due)) || !next.Equal(at(tt.next)) || missed != tt.missed {
			t.Errorf("%s: due %v, next %v, %d missed; want %s, %s, %d", name, due, next, missed, tt.due, tt.next, tt.missed)
		}
	}
}

func FuzzCheck(f *testing.F) {
	f.Add("0 3 * * *")
	f.Add("s3://bucket/prefix")
	f.Fuzz(func(t *testing.T, value string) {
		if p, err := PlanOf(map[string]string{AnnotationSchedule: value, AnnotationTo: "s3://b"}, nil); err == nil && value != "" && Check(AnnotationSchedule, value) != nil {
			t.Errorf("%q is invalid but yields %+v", value, p)
		}
		if bucket, prefix, err := parseDestination(value); err == nil && (bucket == "" || strings.Contains("/"+prefix+"/", "/../")) {
			t.Errorf("parseDestination(%q) = %q, %q; want a bucket and a prefix without \"..\"", value, bucket, prefix)
		}
	})
}

func TestPlanOfGroup(t *testing.T) {
	t.Parallel()
	type set = map[string]string
	donor := set{AnnotationTo: "s3://donor", AnnotationSchedule: "@daily", AnnotationSecret: "keys"}
	for name, tt := range map[string]struct {
		claim, namespace, other set
		bucket, secret          string
		scheduled               bool
	}{
		"inherits everything":                       {other: donor, bucket: "donor", secret: "keys", scheduled: true},
		"keeps its own bucket":                      {claim: set{AnnotationTo: "s3://own"}, other: donor, bucket: "own", secret: defaultSecret, scheduled: true},
		"has only a schedule":                       {claim: set{AnnotationSchedule: "@daily"}, other: set{AnnotationTo: "s3://donor"}, bucket: "donor", secret: defaultSecret, scheduled: true},
		"opts out":                                  {claim: set{AnnotationSchedule: never}, other: donor, bucket: "donor", secret: "keys"},
		"overrides its namespace":                   {namespace: set{AnnotationSchedule: never}, other: donor, bucket: "donor", secret: "keys", scheduled: true},
		"ignores schedule 'never' on another claim": {namespace: donor, other: set{AnnotationSchedule: never}, bucket: "donor", secret: "keys", scheduled: true},
	} {
		p, err := PlanOf(tt.claim, tt.namespace, tt.other)
		if err != nil || p.Bucket != tt.bucket || p.Secret != tt.secret || (p.Schedule != nil) != tt.scheduled || (p.Verify != nil) != tt.scheduled {
			t.Errorf("%s: PlanOf = %+v, %v; want bucket %s, secret %s, scheduled = %t", name, p, err, tt.bucket, tt.secret, tt.scheduled)
		}
	}
}
