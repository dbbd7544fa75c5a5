package backup

import (
	"slices"
	"strings"
)

func destinationURL(bucket, prefix string) string {
	return strings.TrimSuffix("s3://"+bucket+"/"+prefix, "/")
}

// URL returns the plan's destination in its canonical form.
func (p *Plan) URL() string { return destinationURL(p.Bucket, p.Prefix) }

// HasSchedule reports whether annotations schedule backups or verifications.
func HasSchedule(annotations map[string]string) bool {
	isSet := func(key string) bool { return annotations[key] != "" && annotations[key] != never }
	return isSet(AnnotationSchedule) || isSet(AnnotationVerify)
}

// Destinations returns the valid destinations in sets of annotations, sorted and in canonical form.
func Destinations(sets ...map[string]string) []string {
	var urls []string
	for _, annotations := range sets {
		if bucket, prefix, err := parseDestination(annotations[AnnotationTo]); err == nil {
			urls = append(urls, destinationURL(bucket, prefix))
		}
	}
	slices.Sort(urls)
	return slices.Compact(urls)
}
