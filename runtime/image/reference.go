package image

import (
	_ "crypto/sha256" // registers the digest algorithm
	"fmt"

	"github.com/distribution/reference"
	"github.com/opencontainers/go-digest"
)

// References are stored in their fully qualified form, docker.io/skein/demo:v1. The package's API
// uses only the familiar form, skein/demo:v1.

// Familiar returns the familiar form of a reference: "nginx" becomes nginx:latest, and
// "docker.io/skein/demo:v1" becomes skein/demo:v1.
func Familiar(ref string) (string, error) {
	named, err := parse(ref)
	if err != nil {
		return "", err
	}
	return reference.FamiliarString(named), nil
}

func parse(ref string) (reference.Named, error) {
	named, err := reference.ParseNormalizedNamed(ref)
	if err != nil {
		return nil, &InvalidError{Err: fmt.Errorf("invalid image reference %q: %w", ref, err)}
	}
	return reference.TagNameOnly(named), nil
}

// familiar converts a fully qualified name from parse to its familiar form.
func familiar(name string) string {
	if named, err := reference.ParseNormalizedNamed(name); err == nil {
		return reference.FamiliarString(named)
	}
	return name
}

// parseDigest parses a digest. It accepts only SHA-256, the only algorithm in common use.
func parseDigest(text string) (digest.Digest, error) {
	d, err := digest.Parse(text)
	if err != nil || d.Algorithm() != digest.SHA256 {
		return "", invalid("invalid digest %q: must be sha256: followed by 64 hexadecimal digits", text)
	}
	return d, nil
}
