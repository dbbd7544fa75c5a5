package compose

import (
	"cmp"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/compose-spec/compose-go/v2/types"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/internal/project/mountopts"
)

// maxConfig is the capacity of a ConfigMap or Secret in bytes, minus an allowance for the key
// names.
const maxConfig = 1<<20 - 16<<10

// maxConfigFiles is the maximum number of files in a directory that is stored as a Secret.
const maxConfigFiles = 500

// relative returns source relative to the project directory, without leading or trailing dots and
// slashes.
func (c *converter) relative(source string) string {
	rel, err := filepath.Rel(c.project.WorkingDir, source)
	if err != nil {
		return filepath.Base(source)
	}
	return strings.Trim(filepath.ToSlash(rel), "./")
}

// file mounts a single local file by storing it in a Secret or ConfigMap, as kind specifies.
func (p *pod) file(source, at string, mount *corev1.VolumeMount, kind fileKind) *corev1.VolumeMount {
	file, err := readFile(source)
	if err != nil {
		p.c.refuse(at, "", "%s", err)
		return nil
	}
	if len(file.text) > maxConfig {
		p.c.refuse(at, "move it into a directory and mount the directory", "%s is larger than 1 MiB", source)
		return nil
	}
	return p.mountFile(file, source, at, mount, kind)
}

// mountFile is like file for contents that have been read.
func (p *pod) mountFile(file configFile, source, at string, mount *corev1.VolumeMount, kind fileKind) *corev1.VolumeMount {
	file.key = fileKey(filepath.Base(source))
	file.path = file.key
	name := p.c.files(source, at, []configFile{file}, kind)
	mount.Name = p.volume(name, kind.source(name, file.mode, nil))
	mount.SubPath = file.key
	p.recordOwner(mount.Name, file)
	return mount
}

type configFile struct {
	key, path string // path is relative to the directory
	text      []byte
	mode      int32
	uid, gid  uint32 // owner
}

// private reports whether the file is not world-readable.
func (f configFile) private() bool { return f.mode&0o004 == 0 }

func readFile(name string) (file configFile, err error) {
	info, err := os.Stat(name)
	if err != nil {
		return file, err
	}
	if !info.Mode().IsRegular() {
		return file, &fs.PathError{Op: "read", Path: name, Err: fs.ErrInvalid}
	}
	file.mode = fileMode(info.Mode())
	file.uid, file.gid = fileOwner(info)
	if info.Size() > maxConfig {
		file.text = make([]byte, maxConfig+1) // the caller refuses it as too large
		return file, nil
	}
	file.text, err = os.ReadFile(name)
	return file, err
}

// fileMode returns the mode that a file gets in a container. World-readable modes are normalized so
// that they do not depend on the umask of the checkout. Otherwise, applying the same files from
// another checkout would restart the service.
func fileMode(mode fs.FileMode) int32 {
	switch {
	case mode&0o004 == 0:
		return int32(mode.Perm())
	case mode&0o111 != 0:
		return 0o755
	default:
		return 0o644
	}
}

// fileOwners is the Pod annotation that records, for each volume, the owner of the files that are
// not world-readable.
const fileOwners = "compose.skein.dev/file-owners"

// recordOwner records the owner of a volume's files if any of them is not world-readable. One entry
// applies to all files of the volume.
func (p *pod) recordOwner(volume string, files ...configFile) {
	i := slices.IndexFunc(files, configFile.private)
	if i < 0 {
		return
	}
	existing := p.annotations[fileOwners]
	list := strings.Split(existing, ",")
	if existing == "" {
		list = nil
	}
	if entry := fmt.Sprintf("%s=%d:%d", volume, files[i].uid, files[i].gid); !slices.Contains(list, entry) {
		p.annotations[fileOwners] = strings.Join(append(list, entry), ",")
	}
}

// fileKey converts a file name to a valid ConfigMap or Secret key.
func fileKey(name string) string {
	return strings.Map(func(r rune) rune {
		if r < utf8.RuneSelf && (r >= '0' && r <= '9' || r >= 'A' && r <= 'Z' || r >= 'a' && r <= 'z' || strings.ContainsRune("-._", r)) {
			return r
		}
		return '_'
	}, name)
}

// smallFiles reads the files in dir, skipping the paths in nested. ok is true if the files fit in a
// Secret and there is at least one file or nested path to mount.
func smallFiles(dir string, nested []Nested) (files []configFile, ok bool) {
	size := 0
	dir = resolveLinks(dir)
	err := filepath.WalkDir(dir, func(at string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		skip := slices.ContainsFunc(nested, func(n Nested) bool { return filepath.Join(dir, n.Path) == at })
		if skip && entry.IsDir() {
			return fs.SkipDir
		}
		if skip || entry.IsDir() {
			return nil
		}
		file, err := readFile(at)
		if err != nil {
			return err
		}
		rel, err := filepath.Rel(dir, at)
		size += len(file.text)
		if size > maxConfig || len(files) == maxConfigFiles {
			return fs.ErrInvalid
		}
		file.path = filepath.ToSlash(rel)
		file.key = fileKey(strings.ReplaceAll(filepath.ToSlash(rel), "/", "_"))
		for slices.ContainsFunc(files, func(f configFile) bool { return f.key == file.key }) {
			file.key += "_"
		}
		files = append(files, file)
		return err
	})
	return files, err == nil && len(files)+len(nested) > 0
}

func items(files []configFile) []corev1.KeyToPath {
	var out []corev1.KeyToPath
	for _, f := range files {
		item := corev1.KeyToPath{Key: f.key, Path: f.path}
		if f.mode != defaultMode(files) {
			item.Mode = new(f.mode)
		}
		out = append(out, item)
	}
	return out
}

func defaultMode(files []configFile) int32 {
	if len(files) == 0 {
		return 0o644
	}
	return files[0].mode
}

func hasFiles(dir string) bool {
	list, err := os.ReadDir(dir)
	return err == nil && len(list) > 0
}

// files adds the object that holds mounted files and returns its name. An object already added for
// the same path is reused.
//
// Bind-mounted files always go in a Secret: any of them may contain a key or password, and no rule
// based on names or contents would detect every such file.
func (c *converter) files(path, at string, files []configFile, kind fileKind) string {
	name := cmp.Or(objectName(c.relative(path)), "files")
	other, taken := c.mounted[kind.kind+"/"+name]
	for ; taken && other != path || c.defines(kind, name); other, taken = c.mounted[kind.kind+"/"+name] {
		name += "-file"
	}
	if taken {
		return name
	}
	c.mounted[kind.kind+"/"+name] = path
	if kind == secretKind {
		c.out.Files = append(c.out.Files, name)
	}
	c.putFiles(at, kind, name, files...)
	return name
}

// defines reports whether the Compose file defines a secret or config with that name.
func (c *converter) defines(kind fileKind, name string) bool {
	if kind == secretKind {
		return slices.ContainsFunc(sortedKeys(c.project.Secrets), func(s string) bool { return objectName(s) == name })
	}
	return slices.ContainsFunc(sortedKeys(c.project.Configs), func(s string) bool { return objectName(s) == name })
}

// looksLikeFile guesses from the names whether a missing path was meant to be a file, like
// "./app.conf", rather than a directory, like "./data" or "./conf.d".
func looksLikeFile(source, target string) bool {
	base := strings.ToLower(filepath.Base(source))
	extension := path.Ext(base)
	return extension != "" && extension != ".d" && extension == strings.ToLower(path.Ext(target)) || strings.HasSuffix(base, "file")
}

// suggestFile returns a hint for a missing path, such as a similar name in the same directory. It
// returns "" if it has nothing to suggest.
func suggestFile(missing string) string {
	list, err := os.ReadDir(filepath.Dir(missing))
	if err != nil {
		return "directory " + filepath.Dir(missing) + " does not exist either"
	}
	best := ""
	bestDistance := len(filepath.Base(missing))/2 + 1
	for _, entry := range list {
		name := entry.Name()
		if strings.HasPrefix(name, filepath.Base(missing)+".") || strings.TrimSuffix(name, filepath.Ext(name)) == filepath.Base(missing) {
			return "did you mean " + name + ", or do you need to create the missing file from it?"
		}
		if d := distance(name, filepath.Base(missing)); d < bestDistance {
			best = name
			bestDistance = d
		}
	}
	if best == "" {
		return ""
	}
	return "did you mean " + best + "?"
}

// distance returns the Levenshtein distance between a and b.
func distance(a, b string) int {
	row := make([]int, len(b)+1)
	for j := range row {
		row[j] = j
	}
	for i := range len(a) {
		before := row[0]
		row[0] = i + 1
		for j := range len(b) {
			change := before
			if a[i] != b[j] {
				change++
			}
			before = row[j+1]
			row[j+1] = min(change, row[j]+1, row[j+1]+1)
		}
	}
	return row[len(b)]
}

// secret mounts one of the project's secrets as a file.
func (p *pod) secret(s types.ServiceConfig, ref types.FileReferenceConfig) *corev1.VolumeMount {
	defined := types.FileObjectConfig(p.c.project.Secrets[ref.Source])
	target := ref.Target
	if target == "" {
		target = ref.Source
	}
	if !path.IsAbs(target) {
		target = "/run/secrets/" + target
	}
	return p.fileObject(s, ref, defined, secretKind, target)
}

// config mounts one of the project's configs as a file.
func (p *pod) config(s types.ServiceConfig, ref types.FileReferenceConfig) *corev1.VolumeMount {
	defined := types.FileObjectConfig(p.c.project.Configs[ref.Source])
	target := ref.Target
	if target == "" {
		target = ref.Source
	}
	return p.fileObject(s, ref, defined, configKind, path.Join("/", target))
}

// fileKind describes the Kubernetes kind that a Compose secret or config is converted to.
type fileKind struct{ kind, section, volume, create string }

// source returns a volume source that mounts the named object.
func (k fileKind) source(name string, mode int32, items []corev1.KeyToPath) corev1.VolumeSource {
	if k == secretKind {
		return corev1.VolumeSource{Secret: &corev1.SecretVolumeSource{SecretName: name, DefaultMode: &mode, Items: items}}
	}
	source := &corev1.ConfigMapVolumeSource{DefaultMode: &mode, Items: items}
	source.Name = name
	return corev1.VolumeSource{ConfigMap: source}
}

// putFiles adds a Secret or ConfigMap that holds files.
func (c *converter) putFiles(at string, kind fileKind, name string, files ...configFile) {
	text := map[string]string{}
	binary := map[string][]byte{}
	for _, f := range files {
		if kind == configKind && isText(f.text) {
			text[f.key] = string(f.text)
		} else {
			binary[f.key] = f.text
		}
	}

	meta := c.meta(name, c.labels(""))
	if kind == secretKind {
		c.put(at, "v1", kind.kind, &corev1.Secret{ObjectMeta: meta, Data: binary})
	} else {
		c.put(at, "v1", kind.kind, &corev1.ConfigMap{ObjectMeta: meta, Data: text, BinaryData: binary})
	}
}

var (
	secretKind = fileKind{"Secret", "secrets", "secret", "secret generic"}
	configKind = fileKind{"ConfigMap", "configs", "configMap", "configmap"}
)

func (p *pod) fileObject(s types.ServiceConfig, ref types.FileReferenceConfig, defined types.FileObjectConfig, kind fileKind, target string) *corev1.VolumeMount {
	at := p.c.sources.at(kind.section, ref.Source)
	name := p.c.fileObjectName(kind, ref.Source)
	key := fileKey(ref.Source)
	if defined.External && defined.Name != "" {
		name = objectName(defined.Name)
		key = fileKey(defined.Name)
	}
	if kind == configKind {
		if secret := p.privateConfig(ref.Source, name, defined, at); secret != "" {
			kind = secretKind
			name = secret
		}
	}
	file := configFile{key: key, mode: 0o444}
	var uidOK, gidOK bool
	file.uid, uidOK = parseID(ref.UID)
	file.gid, gidOK = parseID(ref.GID)

	// Docker Compose bind-mounts the file, which keeps its mode. The owner of a private file may be a user of
	// the workstation, so only a service that has run with it keeps that.
	info, err := os.Stat(defined.File)
	switch {
	case err != nil:
	case info.Mode()&0o004 != 0:
		file.mode = fileMode(info.Mode())
	case p.c.inherited(s).FileModes && ref.UID+ref.GID == "":
		file.mode = fileMode(info.Mode())
		file.uid, file.gid = fileOwner(info)
	}
	if ref.Mode != nil {
		file.mode = toInt32(*ref.Mode)
	}
	if file.private() && !(uidOK && gidOK) {
		p.c.warn(p.at(s, kind.section), "%s: uid and gid must be numeric; the file will be owned by root", ref.Source)
	}
	volume := objectName(kind.volume + "-" + name)
	explicit := ref.UID+ref.GID != "" && uidOK && gidOK
	if explicit { // a volume has one owner, so use a separate volume for each
		volume = uniqueName(volume, fmt.Sprint(name, ":", file.uid, ":", file.gid))
	}
	volume = p.volume(volume, kind.source(name, file.mode, nil))
	if explicit {
		p.setOptions(volume, mountopts.Options{UID: &file.uid, GID: &file.gid})
	} else {
		p.recordOwner(volume, file)
	}
	mount := &corev1.VolumeMount{Name: volume, MountPath: target, SubPath: key, ReadOnly: true}
	if defined.External {
		p.c.external(at, strings.ToLower(kind.kind), name, strings.TrimSuffix(kind.section, "s")+" "+ref.Source,
			fmt.Sprintf("skein create %s %s --from-file %s=FILE", kind.create, name, key))
		return mount
	}
	var ok bool
	file.text, ok = p.c.contents(ref.Source, defined, at)
	if id := kind.kind + "/" + name; ok && !p.c.objects[id] {
		p.c.objects[id] = true
		p.c.putFiles(at, kind, name, file)
	}
	return mount
}

// fileObjectName returns the name of the Secret or ConfigMap for a top-level key. Keys that differ
// only in punctuation or case get different names.
func (c *converter) fileObjectName(kind fileKind, key string) string {
	keys := sortedKeys(c.project.Configs)
	if kind == secretKind {
		keys = sortedKeys(c.project.Secrets)
	}
	name := objectName(key)
	if name == "" || name != key && slices.ContainsFunc(keys, func(other string) bool { return other != key && objectName(other) == name }) {
		return uniqueName(key, key)
	}
	return name
}

// parseID parses a numeric user or group ID. An empty string means root.
func parseID(text string) (id uint32, ok bool) {
	number, err := strconv.ParseUint(cmp.Or(text, "0"), 10, 31)
	return uint32(number), err == nil
}

// contents returns the contents of a secret or config.
func (c *converter) contents(name string, defined types.FileObjectConfig, at string) (text []byte, ok bool) {
	text = []byte(defined.Content)
	switch {
	case defined.File != "":
		if c.refuseIfFetched(defined.File, at) {
			return nil, false
		}
		file, err := readFile(defined.File)
		if err != nil {
			c.refuse(at, suggestFile(defined.File), "file %s does not exist", defined.File)
			return nil, false
		}
		text = file.text
	case defined.Environment != "" && defined.Content == "":
		value, set := c.project.Environment[defined.Environment]
		if !set {
			c.refuse(at, "", "variable %s is not set, but %s takes its value from that variable", defined.Environment, name)
			return nil, false
		}
		text = []byte(value)
	}
	if len(text) > maxConfig {
		c.refuse(at, "", "%s is larger than 1 MiB", name)
		return nil, false
	}
	return text, true
}

func isText(text []byte) bool { return utf8.Valid(text) && !slices.Contains(text, 0) }
