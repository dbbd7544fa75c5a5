package compose

import (
	"context"
	"strings"
	"testing"

	"github.com/skein-dev/skein/internal/project/composenet"
)

func expectConverted(t *testing.T, options Options, present, absent []string) {
	t.Helper()
	got := convertToText(t, options)
	for _, text := range present {
		if !strings.Contains(got, text) {
			t.Errorf("the result lacks %q:\n%s", text, got)
		}
	}
	for _, text := range absent {
		if strings.Contains(got, text) {
			t.Errorf("the result has %q:\n%s", text, got)
		}
	}
}

func inPlaceOptions(text string, stored *StoredNetwork) Options {
	options := networkOptions(text, stored)
	options.InPlace = &InPlace{Node: "n1", Directory: "/srv/shop", Replace: true}
	options.Stored = func(context.Context, string) (*Stored, error) { return &Stored{Network: stored}, nil }
	return options
}

func TestInheritedSettingsApplyUntilTheFileHasTheKey(t *testing.T) {
	t.Parallel()
	stored := &StoredNetwork{Spec: composenet.ProjectSpec{Isolated: true, Inherited: map[string]composenet.Inherited{"mq": {
		Hostnames: []string{"6a115ea78308", "0b0b0b0b0b0b"}, LogDriver: LogJournald, LogTag: "{{ .Name }}", NoNewPrivileges: true,
		Ulimits: map[string]composenet.Ulimit{"nofile": {Soft: 100, Hard: 200}}, SlaveMounts: []string{"/host"},
		DNS: []string{"10.0.0.2"}, DNSSearch: []string{"home.example"}, DNSOptions: []string{"use-vc"},
	}}}}
	inherited := []string{
		"hostname: 6a115ea78308", "shop_default/6a115ea78308", "log-driver=journald", "log-tag=%7B%7B.Name%7D%7D",
		"allowPrivilegeEscalation: false", "100:200", "HostToContainer", "propagates: true", "10.0.0.2", "home.example", "use-vc",
	}

	expectConverted(t, inPlaceOptions("services: {mq: {image: mq, volumes: ['/:/host:ro']}}", stored), inherited, []string{"warning"})
	expectConverted(t, inPlaceOptions(`services: {mq: {image: mq, hostname: own, logging: {driver: local}, ulimits: {nofile: 7},
  dns: 10.0.0.9, dns_search: lan, dns_opt: [rotate], security_opt: ["no-new-privileges:false"], volumes: ['/:/host:ro,rprivate']}}`, stored), []string{"hostname: own"}, inherited)

	expectConverted(t, inPlaceOptions("services: {mq: {image: mq, scale: 2, volumes: [/data]}}", stored), []string{"6a115ea78308,0b0b0b0b0b0b"}, inherited[:2])
	expectConverted(t, inPlaceOptions("services: {mq: {image: mq, scale: 2}}", stored), nil, []string{"6a115ea78308"})

	preview := &StoredNetwork{Source: "production", SourceInherited: stored.Spec.Inherited}
	expectConverted(t, networkOptions("services: {mq: {image: mq}}", preview), inherited[:1], inherited[2:])
}

func TestKeysThatVersion070IgnoredRestartNothing(t *testing.T) {
	t.Parallel()
	const file = `services:
  a: {image: a, logging: {driver: journald}, volumes: ["/mnt:/mnt:rslave", "nas:/nas"]}
  b: {image: b, logging: {driver: none}}
volumes: {nas: {driver_opts: {type: nfs, o: addr=nas, device: ":/x"}}}`
	honored := []string{"log-driver=journald", "log-driver=none", "HostToContainer", "nfsvers=3"}
	ignored := []string{"driver: journald is ignored", "driver: none is ignored", "rslave is ignored"}

	expectConverted(t, inPlaceOptions(file, &StoredNetwork{}), honored, ignored)
	expectConverted(t, inPlaceOptions(file, &StoredNetwork{HasWorkloads: true}), ignored, honored)
	expectConverted(t, inPlaceOptions(file, nil), ignored, honored)
	expectConverted(t, networkOptions(file, &StoredNetwork{}), ignored[:1], honored[:1])
	expectConverted(t, networkOptions(strings.Replace(file, "addr=nas", "'addr=nas,vers=4'", 1), &StoredNetwork{}), nil, []string{"nfsvers=3"})
}
