package cmdline

import (
	"path"
	"slices"
	"strings"

	"github.com/skein-dev/skein/cli/internal/spec"
	"github.com/skein-dev/skein/cli/internal/textutil"
)

// dockerFlags lists the "docker run" flags that need translation. The value is true if the flag
// takes an argument.
var dockerFlags = map[string]bool{
	"d": false, "detach": false, "name": true, "publish": true, "P": false, "publish-all": false,
	"mount": true, "restart": true, "network": true, "net": true, "entrypoint": true, "w": true, "workdir": true, "u": true,
	"user": true, "h": true, "hostname": true, "label": true, "env-file": true, "cpus": true, "init": false, "privileged": false,
	"pull": true, "platform": true, "link": true, "add-host": true, "cap-add": true, "cap-drop": true, "device": true, "gpus": true,
}

// sharedFlags is like dockerFlags, but lists the flags that "skein run" also has.
var sharedFlags = map[string]bool{
	"image": true, "p": true, "port": true, "e": true, "env": true, "m": true, "memory": true, "replicas": true, "cpu": true, "v": true, "volume": true,
	"i": false, "interactive": false, "t": false, "tty": false, "it": false, "ti": false, "rm": false,
}

// FromDocker returns a hint with the skein equivalent of a "docker run" command line. It returns ""
// if args is not such a command line.
func FromDocker(args []string) string {
	i := slices.Index(args, "run")
	if i < 0 {
		return ""
	}
	skeinSyntax := slices.ContainsFunc(args, func(arg string) bool { return strings.HasPrefix(arg, "--image") }) // skein syntax mixed with Docker flags
	flags := map[string][]string{}
	words := []string{}
	for rest := args[i+1:]; len(rest) > 0; rest = rest[1:] {
		if rest[0] == "--" {
			words = append(words, rest[1:]...)
			break
		}
		name, value, hasValue := strings.Cut(strings.TrimLeft(rest[0], "-"), "=")
		takesValue, known := dockerFlags[name]
		if !known {
			takesValue, known = sharedFlags[name]
		}
		if !strings.HasPrefix(rest[0], "-") {
			if skeinSyntax {
				words = append(words, rest[0])
				continue
			}
			words = rest // the words after the image are its command
			break
		}
		if !known {
			return ""
		}
		if takesValue && !hasValue && len(rest) > 1 {
			rest = rest[1:]
			value = rest[0]
		}
		flags[name] = append(flags[name], value)
	}
	if len(words) == 0 {
		return ""
	}
	return translateDocker(flags, words)
}

// FlagsFirst reports whether "run" is followed by a flag, as is usual with Docker.
func FlagsFirst(args []string) bool {
	i := slices.Index(args, "run") + 1
	return i < len(args) && strings.HasPrefix(args[i], "-")
}

func translateDocker(flags map[string][]string, words []string) string {
	flagValues := func(names ...string) []string {
		var all []string
		for _, name := range names {
			all = append(all, flags[name]...)
		}
		return all
	}
	image := words[0]
	name := ""
	if values := flagValues("image"); len(values) > 0 {
		name = words[0]
		image = values[0]
	}
	if values := flagValues("name"); len(values) > 0 {
		name = values[0]
	}
	if name == "" {
		name, _, _ = strings.Cut(path.Base(image), ":")
	}
	name = strings.Trim(spec.InvalidNameChars().ReplaceAllString(strings.ToLower(name), "-"), "-")
	line := "skein run " + name + " --image " + image
	suffix := ""
	for _, published := range flagValues("p", "publish", "port") {
		line += " --port " + published[strings.LastIndexByte(published, ':')+1:]
		if suffix == "" && (strings.Contains(published, ":") || len(flagValues("publish")) > 0) {
			suffix = spec.PublishCommand(name, published)
		}
	}
	for _, variable := range flagValues("e", "env") {
		line += " --env " + textutil.ShellQuote(variable)
	}
	for _, volume := range flagValues("v", "volume") {
		if _, err := spec.ParseVolume(volume); err != nil {
			suffix += "; host directories require a manifest with hostPath, and volumes require a name: --volume data:/var/lib/data"
			break
		}
		line += " --volume " + textutil.ShellQuote(volume)
	}
	if len(flagValues("mount")) > 0 {
		suffix += "; use --volume NAME:PATH instead of --mount"
	}
	for _, flag := range [][]string{{"memory", "m"}, {"cpu", "cpus"}, {"replicas"}, {"labels", "label"}} {
		for _, value := range flagValues(flag...) {
			if flag[0] == "memory" {
				value = dockerSize(value)
			}
			line += " --" + flag[0] + " " + textutil.ShellQuote(value)
		}
	}
	command := words[1:]
	if entrypoint := flagValues("entrypoint"); len(entrypoint) > 0 {
		line = line + " --command"
		command = slices.Concat(entrypoint[:1], command)
	}
	fields, allow := manifestFields(flags)
	switch {
	case len(fields) > 0:
		line += " --dry-run -o yaml"
		suffix = " > " + name + ".yaml; add " + strings.Join(fields, ", ") + "; then: skein apply" + allow + " -f " + name + ".yaml" + suffix
	case len(flagValues("it", "ti", "i", "t", "interactive", "tty")) > 0:
		line = line + " -it --rm"
		suffix = ""
	}
	if len(command) > 0 {
		line += " --"
		for _, word := range command {
			line += " " + textutil.ShellQuote(word)
		}
	}
	return "the equivalent is: " + line + suffix + unsupportedFlags(flags)
}

// manifestOnly lists the "docker run" flags whose equivalent is a manifest field.
var manifestOnly = []struct {
	flags []string // the long name first
	field string
	allow bool // the field may need the namespace's permission
}{
	{[]string{"privileged"}, "securityContext.privileged: true", true},
	{[]string{"cap-add"}, "securityContext.capabilities.add", true},
	{[]string{"cap-drop"}, "securityContext.capabilities.drop", false},
	{[]string{"user", "u"}, "securityContext.runAsUser", false},
	{[]string{"workdir", "w"}, "workingDir", false},
	{[]string{"hostname", "h"}, "hostname", false},
	{[]string{"add-host"}, "hostAliases", false},
	{[]string{"device"}, "a hostPath volume", true},
	{[]string{"env-file"}, "envFrom", false},
	{[]string{"pull"}, "imagePullPolicy", false},
	{[]string{"init"}, "shareProcessNamespace: true", false},
	{[]string{"platform"}, "a nodeSelector with kubernetes.io/arch", false},
}

// manifestFields returns the manifest fields to use in place of the flags that "skein run" lacks.
// allow is the extra flag that "skein apply" needs for those fields, if any.
func manifestFields(flags map[string][]string) (fields []string, allow string) {
	for _, m := range manifestOnly {
		if slices.ContainsFunc(m.flags, func(name string) bool { return len(flags[name]) > 0 }) {
			fields = append(fields, m.field+" for --"+m.flags[0])
			if m.allow {
				allow = " --allow"
			}
		}
	}
	if slices.Contains(slices.Concat(flags["network"], flags["net"]), "host") {
		fields = append(fields, "hostNetwork: true for --network host")
		allow = " --allow"
	}
	return fields, allow
}

// unsupportedFlags returns a hint suffix for the "docker run" flags that have no equivalent.
func unsupportedFlags(flags map[string][]string) (text string) {
	if len(flags["gpus"]) > 0 {
		text += "; --gpus is not supported"
	}
	if len(flags["link"])+len(flags["P"])+len(flags["publish-all"]) > 0 {
		text += "; a Service replaces --link and --publish-all: see \"skein expose --help\""
	}
	return text
}

// dockerSize converts a size such as 512m or 1GB to a Kubernetes quantity. The conversion is
// necessary because Kubernetes reads "m" as milli.
func dockerSize(size string) string {
	lower := strings.TrimSuffix(strings.ToLower(size), "b")
	if number := strings.TrimRight(lower, "kmg"); len(number) == len(lower)-1 {
		return number + strings.ToUpper(lower[len(number):]) + "i"
	}
	return size
}
