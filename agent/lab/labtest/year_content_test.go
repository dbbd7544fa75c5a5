//go:build lab && hosts

package labtest

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"
)

// itemText returns the text of a post.
func itemText(number int) string { return fmt.Sprintf("Item %d of the year.", number) }

// itemFile returns the content of an upload, which spans several blocks.
func itemFile(number int) string { return strings.Repeat(itemText(number)+"\n", 1000) }

// intactItems returns the numbers of the texts that equal the content of an item.
func intactItems(texts []string, content func(number int) string) (numbers []int) {
	for _, text := range texts {
		var number int
		_, err := fmt.Sscanf(text, "Item %d", &number)
		if err == nil && text == content(number) {
			numbers = append(numbers, number)
		}
	}
	return numbers
}

// intactFiles downloads files, and returns the numbers of the intact ones.
func intactFiles(site siteClient, urls []string) ([]int, error) {
	transport := site.client.Transport.(*http.Transport).Clone()
	transport.DisableKeepAlives = false
	defer transport.CloseIdleConnections()
	site.client = &http.Client{Transport: transport, Timeout: site.client.Timeout}

	var texts []string
	for _, address := range urls {
		path, ok := strings.CutPrefix(address, "https://"+site.host)
		if !ok {
			return nil, fmt.Errorf("%s links to the file %s", site.host, address)
		}

		text, err := site.get(path)
		if err != nil && !errors.Is(err, errNotFound) {
			return nil, err
		}
		texts = append(texts, text)
	}
	return intactItems(texts, itemFile), nil
}

func (w siteClient) postForm(path string, form url.Values) (string, error) {
	return w.do(http.MethodPost, path, http.Header{"Content-Type": {"application/x-www-form-urlencoded"}}, form.Encode())
}

// decodeResponse decodes JSON. PHP programs also send error pages with status 200.
func decodeResponse(text string, into any) error {
	if json.Unmarshal([]byte(text), into) != nil {
		return fmt.Errorf("unexpected response %.100q", text)
	}
	return nil
}

// site returns the owner's client for a host name, once the site responds.
func (f *firm) site(host string) siteClient {
	f.Helper()
	site := siteClient{&http.Client{Transport: f.transport(), Timeout: visitorTimeout}, host}
	f.awaitSite(site)
	return site
}

func (f *firm) awaitSite(site siteClient) {
	f.Helper()
	f.await(drillTimeout, "the front page of "+site.host, func() string {
		if _, err := site.get("/"); err != nil {
			return err.Error()
		}
		return ""
	})
}
