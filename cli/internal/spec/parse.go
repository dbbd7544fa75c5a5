package spec

import (
	"os"
	"path"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"unicode/utf8"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/textutil"
)

// InvalidNameChars matches runs of characters other than lowercase letters and digits.
var InvalidNameChars = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`[^a-z0-9]+`) })

// PublishCommand returns the equivalent of Docker's -p [ADDRESS:][PORT:]PORT for a Deployment. The
// command starts with " && ", so that it can be appended to another command.
func PublishCommand(name, published string) string {
	parts := strings.Split(published, ":")
	containerPort, _, _ := strings.Cut(parts[len(parts)-1], "/")
	hostPort := containerPort
	if len(parts) > 1 && parts[len(parts)-2] != "" {
		hostPort = parts[len(parts)-2]
	}
	if len(parts) == 3 && parts[0] == "127.0.0.1" {
		return " && skein port-forward deploy/" + name + " " + hostPort + ":" + containerPort
	}
	line := " && skein expose deploy/" + name + " --port " + hostPort
	if hostPort != containerPort {
		line += " --target-port " + containerPort
	}
	return line + " --type LoadBalancer"
}

// ValidName matches a name that is valid for a Deployment, a label value and a container.
var ValidName = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?$`) })

func ParsePorts(texts []string) ([]corev1.ContainerPort, error) {
	var ports []corev1.ContainerPort
	for _, text := range texts {
		number, protocol, _ := strings.Cut(text, "/")
		n, err := strconv.ParseInt(number, 10, 32)
		protocol = strings.ToUpper(protocol)
		if err != nil || n < 1 || n > 65535 || protocol != "" && protocol != "TCP" && protocol != "UDP" {
			hint := ""
			if at := strings.LastIndexByte(text, ':'); at >= 0 {
				hint = "--port " + text[at+1:] + ", and then for external access:" + strings.TrimPrefix(PublishCommand("NAME", text), " &&")
			}
			return nil, clierr.Usage(hint, "--port %q: expected a number from 1 to 65535, with /udp for UDP", text)
		}
		ports = append(ports, corev1.ContainerPort{ContainerPort: int32(n), Protocol: corev1.Protocol(protocol)})
	}
	return ports, nil
}

func ParseEnv(texts []string) ([]corev1.EnvVar, error) {
	var variables []corev1.EnvVar
	for _, text := range texts {
		name, value, ok := strings.Cut(text, "=")
		if !ok {
			value, ok = os.LookupEnv(name)
		}
		if name == "" || !ok {
			return nil, clierr.Usage("", "--env %q: expected NAME=VALUE, or the NAME of a variable in your environment", text)
		}
		if err := CheckUTF8(name, value); err != nil {
			return nil, err
		}
		variables = append(variables, corev1.EnvVar{Name: name, Value: value})
	}
	return variables, nil
}

// CheckUTF8 rejects an environment variable that is not valid UTF-8, because JSON encoding would
// silently alter it.
func CheckUTF8(name, value string) error {
	if utf8.ValidString(name) && utf8.ValidString(value) {
		return nil
	}
	return clierr.Usage("store the value in a Secret and mount it as a file", "variable %q is not valid UTF-8", name)
}

var claimSizePattern = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^[0-9]+(\.[0-9]+)?([KMGTP]i|[kMGTP])?$`) })

func ParseVolume(text string) (v MountedVolume, err error) {
	const form = "use NAME:PATH, such as data:/var/lib/postgresql/data"
	mount, options, _ := strings.Cut(text, ",")
	name, rest, hasPath := strings.Cut(mount, ":")
	v.Path, _, _ = strings.Cut(rest, ":")
	switch {
	case strings.HasPrefix(mount, "type="):
		return v, clierr.Usage(form, "--volume %q: Docker's --mount syntax is not supported", text)
	case strings.ContainsAny(name, `/\~`) || name == "." || name == "..", len(name) == 1 && strings.HasPrefix(v.Path, `\`):
		if !hasPath {
			return v, clierr.Usage("give the volume a name: --volume data:"+name, "--volume %q: a volume name is required", text)
		}
		return v, clierr.Usage("--volume data:"+textutil.ShellQuote(path.Clean("/"+v.Path))+" stores data in a volume, and \"skein cp\" copies files into it; for config files, use "+
			"\"skein create configmap\"; for a host directory, use a manifest with hostPath", "--volume %q: %s is a host directory, but Pods can run on any node", text, name)
	case !hasPath || v.Path == "":
		return v, clierr.Usage(form, "--volume %q: a mount path is required", text)
	case !ValidName().MatchString(name):
		hint := ""
		if suggestion := strings.Trim(InvalidNameChars().ReplaceAllString(strings.ToLower(name), "-"), "-"); suggestion != "" {
			hint = "did you mean " + suggestion + "?"
		}
		return v, clierr.Usage(hint, "--volume %q: invalid name %q: use up to 63 lowercase letters, digits and '-'", text, name)
	case !path.IsAbs(v.Path) || path.Clean(v.Path) == "/":
		return v, clierr.Usage(form, "--volume %q: the mount path must be absolute and cannot be /", text)
	}
	v.Claim = name
	v.Path = path.Clean(v.Path)
	_, modes, _ := strings.Cut(rest, ":")
	for _, option := range append(strings.Split(modes, ":"), strings.Split(options, ",")...) {
		key, value, _ := strings.Cut(option, "=")
		switch {
		case option == "", option == "rw", option == "z", option == "Z": // SELinux labels are ignored
		case option == "ro":
			v.ReadOnly = true
		case option == "shared":
			v.Shared = true
		case option == "mirrored", option == "mirrored=true":
			v.Mirrored = true
		case option == "mirrored=false":
			v.Directory = true
		case key == "size" && claimSizePattern().MatchString(value):
			v.Size = value
		case key == "size":
			return v, clierr.Usage("for example, size=10Gi or size=500Mi", "--volume %q: invalid size %q", text, value)
		default:
			return v, clierr.Usage("valid options are ro, size=10Gi, shared, mirrored and mirrored=false", "--volume %q: unknown option %q", text, option)
		}
	}
	return v, nil
}
