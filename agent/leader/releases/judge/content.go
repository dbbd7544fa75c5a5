package judge

import (
	"fmt"
	"net/http"
	"regexp"
	"strings"
	"sync"
	"unicode"

	"github.com/skein-dev/skein/agent/object/release"
)

// Sizes are compared by their ratio, so that no boundary separates two similar ones.
const (
	smallSize    = 256 // smaller pages count as this large
	stableRatio  = 2
	changedRatio = 10
)

// Stable combines two responses of the earlier version. It keeps the worse status, and the content that
// they share.
func Stable(first, second release.Page) release.Page {
	page := first
	if severityOf(second.Status) > severityOf(first.Status) {
		page.Status = second.Status
	}
	if second.Check.Passes() {
		page.Check = second.Check
	}

	page.Content = release.PageContent{}
	if first.Status != second.Status {
		return page
	}

	a, b := first.Content, second.Content
	if a.Path == b.Path { // a session ID need not contain a digit
		page.Content.Path = a.Path
	}
	if a.Type == b.Type {
		page.Content.Type = a.Type
	}
	if !sameWords(a.Title, b.Title) {
		return page // two random articles may have a similar size by chance
	}
	page.Content.Title = a.Title
	if !a.Partial && !b.Partial && sizeRatio(a.Size, b.Size) < stableRatio {
		page.Content.Size = a.Size
	}
	return page
}

// Compares reports whether the content of a baseline's page is compared with that of the next version.
func Compares(baseline *release.Inspection, page release.Page) bool {
	if baseline.Check.Path != "" || page.Content == (release.PageContent{}) || isAuxiliary(baseline, page) {
		return false
	}
	return needsLogin(page.Status) || isSuccess(page.Status)
}

func isSuccess(status int) bool { return status > 0 && status < http.StatusBadRequest }

// pageChange describes how a page differs from that of the earlier version, or returns "".
func pageChange(baseline *release.Inspection, page release.Page) string {
	before := baseline.Page(page.Address)
	if before == nil || !Compares(baseline, *before) || !isSuccess(page.Status) {
		return ""
	}

	was, is := before.Content, page.Content
	var changes []string
	if was.Path != "" && !sameWords(was.Path, is.Path) {
		changes = append(changes, fmt.Sprintf("it leads to %.60q instead of %.60q", is.Path, was.Path))
	}
	if was.Type != "" && was.Type != is.Type {
		changes = append(changes, describeType(was.Type, page))
	}
	if was.Size > 0 && sizeRatio(was.Size, is.Size) >= changedRatio {
		changes = append(changes, describeSize(was.Size, is))
	}

	retitled := was.Title != "" && !sameWords(was.Title, is.Title)
	if !retitled && len(changes) == 0 {
		return ""
	}
	changes = append(describeTitles(was.Title, is.Title), changes...)
	return "the front page " + page.Address + " has changed: " + strings.Join(changes, "; ")
}

func describeTitles(was, is string) []string {
	switch {
	case was == "" && is == "":
		return nil
	case was == "":
		return []string{fmt.Sprintf("its title is %q", is)}
	case is == "":
		return []string{fmt.Sprintf("its title was %q, and now it has none", was)}
	case was == is:
		return []string{fmt.Sprintf("its title is still %q", is)}
	}
	return []string{fmt.Sprintf("its title was %q, and is now %q", was, is)}
}

func describeType(was string, page release.Page) string {
	switch {
	case page.Content.Type != "":
		return "its type is " + page.Content.Type + " instead of " + was
	case page.Status/100 == 3:
		return "it only redirects"
	}
	return "it is empty"
}

func describeSize(was int64, is release.PageContent) string {
	if is.Partial {
		return fmt.Sprintf("it had %d bytes, and now has not ended after %d", was, is.Size)
	}
	return fmt.Sprintf("it has %d bytes instead of %d", is.Size, was)
}

func sizeRatio(a, b int64) int64 { return max(a, b, smallSize) / max(min(a, b), smallSize) }

// numbers matches counts, dates, hashes and versions such as "v1.22.0-rc1".
var numbers = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`[a-z]*[0-9]+\.[0-9][-+.\w]*|[a-z]*[0-9][a-z0-9]*`) })

// sameWords compares two texts without their numbers, punctuation and case.
func sameWords(a, b string) bool {
	x, y := lettersOf(a), lettersOf(b)
	if strings.HasSuffix(a, "...") && strings.HasSuffix(b, "...") { // a longer number moves the cut
		return strings.HasPrefix(x, y) || strings.HasPrefix(y, x)
	}
	return x == y
}

func lettersOf(text string) string {
	text = numbers().ReplaceAllString(strings.ToLower(text), "")
	return strings.Join(strings.FieldsFunc(text, func(r rune) bool { return !unicode.IsLetter(r) }), "")
}
