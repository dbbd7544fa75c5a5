package compose

import (
	"cmp"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/cli/internal/textutil"
)

// This file converts the x-skein key of a top-level volume, which describes how the volume's data
// is protected. It refuses unknown options, because a misspelled one would leave the data
// unprotected. The server validates the values that become annotations.

const extensionKey = "x-skein"

// The options in x-skein. A dot separates the keys of nested mappings.
const (
	optionMirrored = "mirrored"
	optionSize     = "size"
	optionReplicas = "replicas"
	optionInterval = "sync_interval"
	optionFailover = "failover_after"
	optionWriters  = "writers"
	optionBackup   = "backup"
	optionSchedule = "backup.schedule"
	optionTo       = "backup.to"
	optionSecret   = "backup.secret"
	optionKeep     = "backup.keep"
	optionVerify   = "backup.verify"
)

// optionNames lists the keys of each mapping by its prefix.
var optionNames = map[string][]string{
	"":                 {optionMirrored, optionSize, optionReplicas, optionInterval, optionFailover, optionWriters, optionBackup},
	optionBackup + ".": {"schedule", "to", "secret", "keep", "verify"},
}

// optionAnnotations maps options to the claim annotations that they set.
var optionAnnotations = map[string]string{
	optionReplicas: "skein.dev/copies",
	optionInterval: "skein.dev/sync-interval",
	optionFailover: "skein.dev/on-node-loss",
	optionSchedule: "skein.dev/backup",
	optionTo:       "skein.dev/backup-to",
	optionSecret:   "skein.dev/backup-secret",
	optionKeep:     "skein.dev/backup-keep",
	optionVerify:   "skein.dev/backup-verify",
}

const (
	mirroredClass       = "mirrored"           // the built-in StorageClass of mirrored volumes
	mirroredAnnotation  = "skein.dev/mirrored" // "false" declines the cluster's default
	thinAnnotation      = "skein.dev/thin"
	sharedAnnotation    = "volume.skein.dev/shared"
	defaultBackupSecret = "volume-backup"
	never               = "never"
)

// NameOptions replaces the paths of claim annotations in a server's message with the x-skein
// options that set them.
func NameOptions(message string) string {
	for option, annotation := range optionAnnotations {
		message = strings.ReplaceAll(message, "metadata.annotations["+strconv.Quote(annotation)+"]", extensionKey+"."+option)
	}
	return nameScheduleOption(message)
}

// A protection holds the x-skein options of one top-level volume.
type protection struct {
	c       *converter
	volume  string            // the volume's key
	options map[string]string // never has empty values

	backupsExplained bool // apply runs for each mount
}

// protection returns the options of a top-level volume. It parses them on the first call.
func (c *converter) protection(volume string) *protection {
	if p := c.protections[volume]; p != nil {
		return p
	}
	p := &protection{c: c, volume: volume, options: map[string]string{}}
	c.protections[volume] = p
	if raw, present := c.project.Volumes[volume].Extensions[extensionKey]; present {
		before := len(c.refused)
		p.read("", raw)
		if len(c.refused) == before { // a misspelled option is not also a missing one
			p.checkValues()
			p.checkCombination()
		}
	}
	return p
}

// at returns the location of an option, or of x-skein itself if option is empty.
func (p *protection) at(option string) string {
	return p.c.sources.at(append([]string{"volumes", p.volume, extensionKey}, strings.Split(option, ".")...)...)
}

func (p *protection) refuse(option, hint, format string, args ...any) {
	p.c.refuse(p.at(option), hint, "%s %s", strings.TrimSuffix(extensionKey+"."+option, "."), fmt.Sprintf(format, args...))
}

// read adds the options in a mapping. prefix is a key of optionNames.
func (p *protection) read(prefix string, raw any) {
	mapping, ok := raw.(map[string]any)
	if !ok {
		example := "x-skein: {mirrored: true, size: 5G}"
		if prefix != "" {
			example = `backup: {schedule: "@daily", to: s3://BUCKET/PREFIX}`
		}
		p.refuse(strings.TrimSuffix(prefix, "."), "for example, "+example, "must be a mapping")
	}
	for _, name := range sortedKeys(mapping) {
		option := prefix + name
		value := mapping[name]
		switch {
		case !slices.Contains(optionNames[prefix], name):
			hint := "the options are " + strings.Join(optionNames[prefix], ", ")
			if near := textutil.Nearest(name, optionNames[prefix]); near != "" {
				hint = "did you mean " + near + "?"
			}
			p.c.refuse(p.at(option), hint, "x-skein: unknown option %q", option)
		case option == optionBackup:
			p.read(option+".", value)
		case !isScalar(value):
			p.refuse(option, "set it, or remove the key", "must have a single value")
		default:
			p.options[option] = fmt.Sprint(value)
		}
	}
}

// isScalar reports whether a YAML value is a number, a Boolean or a string that is not empty.
func isScalar(value any) bool {
	switch value.(type) {
	case nil, map[string]any, []any:
		return false
	}
	return value != ""
}

var validSize = regexp.MustCompile(`^[0-9]+(\.[0-9]+)?([KMGTPE]i)?$`)

// checkValues checks the options that do not reach the server unchanged.
func (p *protection) checkValues() {
	if value := p.options[optionMirrored]; !slices.Contains([]string{"", "true", "false"}, value) {
		p.refuse(optionMirrored, "", "must be true or false, not %q", value)
	}
	if value := p.options[optionSize]; value != "" && !validSize.MatchString(sizeToQuantity(value)) {
		p.refuse(optionSize, "for example, size: 5G", "is an invalid size: %q", value)
	}
	if bytes, err := strconv.ParseFloat(p.options[optionSize], 64); err == nil && bytes < 1<<20 {
		p.refuse(optionSize, "add a unit, as in size: 5G", "is only %s bytes", p.options[optionSize])
	}
	if value := p.options[optionWriters]; !slices.Contains([]string{"", "one", "many"}, value) {
		p.refuse(optionWriters, "", "must be one or many, not %q", value)
	}
	if _, err := time.ParseDuration(p.options[optionFailover]); p.failsOver() && err != nil {
		p.refuse(optionFailover, "", "must be never or a duration such as 5m, not %q", p.options[optionFailover])
	}
}

// checkCombination refuses options that contradict each other or lack another.
func (p *protection) checkCombination() {
	for _, option := range p.replicaOptions() {
		switch {
		case p.mirrored():
			p.refuse(option, "remove one of the two keys", "contradicts mirrored: a mirror has every write, and always takes over at once")
		case p.options[optionReplicas] == "0":
			p.refuse(option, "remove one of the two keys", "needs a replica, but replicas is 0")
		}
	}
	if p.mirrored() && p.options[optionFailover] == never {
		p.refuse(optionFailover, "remove one of the two keys", "contradicts mirrored: a mirror always takes over")
	}
	switch schedule := p.options[optionSchedule]; {
	case schedule == "" && slices.ContainsFunc(sortedKeys(p.options), func(option string) bool { return strings.HasPrefix(option, optionBackup) }):
		p.refuse(optionSchedule, `set a cron schedule such as "@daily", or "never" to back up only on demand`, "is missing")
	case schedule != "" && schedule != never && p.options[optionTo] == "":
		p.refuse(optionTo, "set it to s3://BUCKET/PREFIX", "is missing")
	}
}

func (p *protection) mirrored() bool  { return p.options[optionMirrored] == "true" }
func (p *protection) oneWriter() bool { return p.options[optionWriters] == "one" }
func (p *protection) failsOver() bool { return cmp.Or(p.options[optionFailover], never) != never }

// replicaOptions returns the options that are set and that apply only to asynchronous replicas.
func (p *protection) replicaOptions() (set []string) {
	if p.options[optionInterval] != "" {
		set = append(set, optionInterval)
	}
	if p.failsOver() {
		set = append(set, optionFailover)
	}
	return set
}

// apply adds the options to the volume's claim.
func (p *protection) apply(claim *claimSpec) {
	if len(p.options) > 0 {
		claim.At = p.at("") // for the server's messages
	}
	claim.size = cmp.Or(sizeToQuantity(p.options[optionSize]), claim.size)
	claim.annotations = p.annotations()
	if p.oneWriter() {
		claim.spec.AccessModes = []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOncePod}
	}
	stored := p.c.claims.find(p.c.claimName(claim.Source))
	if stored != nil && stored.Deleted {
		stored = nil
	}

	p.warnVolumeBackups(claim, stored)
	p.annotateKind(claim, stored)
	if p.mirrored() {
		claim.size = cmp.Or(claim.size, claimSize)
		if stored == nil || stored.Class == mirroredClass { // the class of a claim cannot change
			claim.spec.StorageClassName = new(mirroredClass)
		}
	}
	if stored != nil {
		p.warnUnconverted(stored)
	}
}

// warnVolumeBackups explains the option backup when applying the file would create or change the
// volume's schedule. stored is nil for a new claim.
func (p *protection) warnVolumeBackups(claim *claimSpec, stored *StoredClaim) {
	if !p.c.claims.connected || p.backupsExplained || cmp.Or(p.options[optionSchedule], never) == never {
		return
	}

	changed := stored == nil
	for _, option := range []string{optionSchedule, optionTo, optionSecret, optionKeep, optionVerify} {
		key := optionAnnotations[option]
		changed = changed || stored.Annotations[key] != claim.annotations[key]
	}
	if !changed {
		return
	}

	p.backupsExplained = true
	p.c.warn(p.at(optionBackup), `x-skein.backup saves only the files of the volume %s, is not encrypted unless its Secret has AGE_PASSPHRASE `+
		`or AGE_RECIPIENTS, and is unknown to "skein backup restore"; to back up the whole application, use "skein backup create"`, p.volume)
}

// annotateKind adds the annotation that selects a directory or a thin volume. The cluster reads it
// only when it creates the volume. An existing claim therefore neither gains nor loses it, and an
// unchanged file changes no claim. stored is nil for a new claim.
func (p *protection) annotateKind(claim *claimSpec, stored *StoredClaim) {
	var key, value string
	switch {
	case p.options[optionMirrored] == "false":
		key = mirroredAnnotation
		value = "false"
	case p.mirrored() && claim.size == "":
		key = thinAnnotation
		value = "true"
	default:
		return
	}

	var set bool
	switch {
	case stored != nil:
		set = stored.Annotations[key] == value
	case p.c.claims.connected:
		set = true
	default:
		// The output may be applied to existing claims, so it has only what the file's meaning depends on.
		set = key == mirroredAnnotation
	}
	if set {
		claim.annotations[key] = value
	}
}

// annotations returns the claim's annotations, and records the Secret that they refer to.
func (p *protection) annotations() map[string]string {
	values := maps.Clone(p.options)
	delete(values, optionFailover)
	if p.failsOver() {
		values[optionFailover] = "copy-after=" + p.options[optionFailover]
	} else if p.options[optionFailover] == never {
		values[optionFailover] = "wait"
	}
	if values[optionTo] != "" {
		// Name the default too, so that a setting of the namespace cannot replace it.
		name := cmp.Or(values[optionSecret], defaultBackupSecret)
		values[optionSecret] = name
		p.c.require(p.at(optionSecret), "secret", name, "secret "+name+" is needed for x-skein.backup",
			"skein create secret generic "+name+" --from-literal=AWS_ACCESS_KEY_ID=… --from-literal=AWS_SECRET_ACCESS_KEY=… --from-literal=AWS_ENDPOINT_URL=…")
	}
	out := map[string]string{}
	for option, annotation := range optionAnnotations {
		put(out, annotation, values[option])
	}
	if values[optionWriters] == manyWriters {
		out[sharedAnnotation] = "true"
	}
	return out
}

// warnUnconverted warns if an existing volume is not of the kind that the file describes. Apply does
// not convert the volume, because that restarts its Pods and releases before 0.4.0 ignored the
// option.
func (p *protection) warnUnconverted(stored *StoredClaim) {
	command := "skein volume mirror " + stored.Name + " -n " + p.c.namespace
	removed := stored.Class == mirroredClass || p.options[optionMirrored] == "false" ||
		p.options[optionInterval] != "" || p.options[optionFailover] != ""
	switch {
	case p.mirrored() && !stored.Mirrored:
		p.c.warnUntilFixed(p.at(optionMirrored), `the volume %s already exists and is not mirrored; convert it with "%s"`, p.volume, command)
	case !p.mirrored() && stored.Mirrored && removed:
		p.c.warnUntilFixed(p.at(optionMirrored), `the volume %s already exists and stays mirrored; convert it with "%s --off"`, p.volume, command)
	}
}

// protect checks the Pod against the options of a volume that it mounts.
func (p *pod) protect(volume *protection) {
	if slices.Contains(p.protections, volume) {
		return
	}
	p.protections = append(p.protections, volume)
	if !volume.oneWriter() {
		return
	}
	p.exclusive = true // even a read-only mount keeps the next Pod from starting
	first := p.group[0]
	other, taken := p.c.soleUsers[volume.volume]
	p.c.soleUsers[volume.volume] = first.Name
	switch {
	case taken:
		volume.refuse(optionWriters, "remove the key, or mount the volume in only one service",
			"is one, but the services %s and %s both mount the volume %s", other, first.Name, volume.volume)
	case isGlobal(first):
		volume.refuse(optionWriters, "remove the key, or the service's mode", "is one, but the service %s is global", first.Name)
	case first.GetScale() > 1:
		volume.refuse(optionWriters, `run one replica, or set "writers: many" if the application supports several`,
			"is one, but the service %s has %d replicas", first.Name, first.GetScale())
	}
}
