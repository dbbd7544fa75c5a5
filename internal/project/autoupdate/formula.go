package autoupdate

import (
	"crypto/sha256"
	"encoding"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"
)

const (
	// AnnotationRestartWith, on a Pod template, is a hash of the templates of the dependencies that have
	// "restart: true". A change to such a dependency thus also restarts the dependent service.
	AnnotationRestartWith = "compose.skein.dev/restart-with"
	// AnnotationReplacedData, on a Job, lists the claims whose data had been replaced when the Job was
	// created. It covers the claims of the Job and its dependencies. See ReplacedData.
	AnnotationReplacedData = "compose.skein.dev/replaced-data"
)

const (
	hashBytes         = 4
	placeholderPrefix = "{{skein: digest of "
)

// Hash returns a short digest of values that consist of maps, slices, strings and numbers.
func Hash(values ...any) string {
	text, _ := json.Marshal(values) // such values always encode
	sum := sha256.Sum256(text)
	return hex.EncodeToString(sum[:hashBytes])
}

// Formulas lets the leader compute, without the Compose file, what the converter derives from digests.
// The keys are app labels.
type Formulas struct {
	Jobs map[string]Job `json:"jobs,omitempty"`
	// RestartWith lists the Templates whose hashes make up AnnotationRestartWith.
	RestartWith map[string][]string `json:"restartWith,omitempty"`
	Templates   map[string]Formula  `json:"templates,omitempty"`
}

// A Job has the inputs of a Job's name.
type Job struct {
	Version    Formula  `json:"version"`
	References []string `json:"references"`
	Claims     []string `json:"claims,omitempty"` // see AnnotationReplacedData
}

// A Formula is a Hash whose values lack the digests of images.
type Formula struct {
	// State is that of SHA-256 at the first placeholder. The text before it can contain large files.
	State []byte `json:"state"`
	Rest  string `json:"rest"`
}

// Placeholder stands for the digest of a reference in the values of a Formula.
func Placeholder(reference string) string { return placeholderPrefix + reference + "}}" }

// NewFormula returns the Formula for values that contain placeholders.
func NewFormula(values ...any) Formula {
	text, _ := json.Marshal(values) // as in Hash
	fixed, _, _ := strings.Cut(string(text), placeholderPrefix)

	h := sha256.New()
	_, _ = h.Write([]byte(fixed))                            // never fails
	state, _ := h.(encoding.BinaryMarshaler).MarshalBinary() // never fails
	return Formula{State: state, Rest: string(text[len(fixed):])}
}

// Hash returns the Hash of the values with digests, which are keyed by reference.
func (f Formula) Hash(digests map[string]string) (string, error) {
	h := sha256.New()
	if err := h.(encoding.BinaryUnmarshaler).UnmarshalBinary(f.State); err != nil {
		return "", fmt.Errorf("decode secret/%s: %w", ObjectName, err)
	}

	rest := f.Rest
	for reference, digest := range digests {
		rest = strings.ReplaceAll(rest, Placeholder(reference), digest)
	}
	_, _ = h.Write([]byte(rest)) // never fails
	return hex.EncodeToString(h.Sum(nil)[:hashBytes]), nil
}

// ReplacedData returns the value of AnnotationReplacedData. times has Unix milliseconds by claim.
func ReplacedData(times map[string]int64) string {
	var entries []string
	for claim, at := range times {
		entries = append(entries, claim+"="+strconv.FormatInt(at, 10))
	}
	slices.Sort(entries)
	return strings.Join(entries, ",")
}

// NameForData adds a result of ReplacedData to the name of a service's Job.
func NameForData(app, name, data string) string {
	if data == "" {
		return name
	}
	return app + "-" + Hash(name, data)
}

// RetryName returns the name that a service's Job gets if name is taken.
func RetryName(app, name string) string { return app + "-" + Hash(name) }

// AttemptNames returns the names under which one version of a Job can exist. The third is needed only if
// a release has left both an outdated and a failed Job.
func AttemptNames(app, name string) []string {
	second := RetryName(app, name)
	return []string{name, second, RetryName(app, second)}
}
