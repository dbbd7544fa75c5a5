//go:build lab && hosts

package labtest

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"strings"
)

// A wordpressSession is a login for WordPress's REST API.
type wordpressSession struct {
	cookies http.CookieJar
	nonce   string
}

func logInToWordPress(site siteClient, user, password string) (wordpressSession, error) {
	jar, err := cookiejar.New(nil)
	if err != nil {
		return wordpressSession{}, err
	}
	site.client.Jar = jar

	nonce, err := site.postForm("/wp-login.php", url.Values{
		"log": {user}, "pwd": {password}, "redirect_to": {"/wp-admin/admin-ajax.php?action=rest-nonce"},
	})
	if strings.Contains(nonce, "<html") {
		return wordpressSession{}, errors.New("the login has failed")
	}
	return wordpressSession{jar, nonce}, err
}

// create adds an object to a collection.
func (s wordpressSession) create(site siteClient, collection string, header http.Header, body string) error {
	site.client.Jar = s.cookies
	header.Set("X-WP-Nonce", s.nonce)
	text, err := site.do(http.MethodPost, "/?_fields=id&rest_route=/wp/v2/"+collection, header, body)
	if err != nil {
		return err
	}

	var created struct{ ID int }
	if err := decodeResponse(text, &created); err != nil {
		return err
	}
	if created.ID == 0 {
		return fmt.Errorf("no ID in %.100q", text)
	}
	return nil
}

type wordpressObject struct {
	Content   struct{ Rendered string }
	SourceURL string `json:"source_url"`
}

// listWordPress returns one field of all objects in a collection.
func listWordPress(site siteClient, collection, field string) (all []wordpressObject, err error) {
	const size = 100
	for {
		text, err := site.get(fmt.Sprintf("/?rest_route=/wp/v2/%s&_fields=%s&orderby=id&order=asc&per_page=%d&offset=%d", collection, field, size, len(all)))
		if err != nil {
			return nil, err
		}

		var page []wordpressObject
		if err := decodeResponse(text, &page); err != nil {
			return nil, err
		}
		all = append(all, page...)
		if len(page) < size {
			return all, nil
		}
	}
}

type wordpressPosts struct{ wordpressSession }

func (s wordpressPosts) put(site siteClient, number int) error {
	post := fmt.Sprintf(`{"title": "Post %d", "content": %q, "status": "publish"}`, number, itemText(number))
	return s.create(site, "posts", http.Header{"Content-Type": {"application/json"}}, post)
}

func (wordpressPosts) list(site siteClient) ([]int, error) {
	posts, err := listWordPress(site, "posts", "content")
	markup := strings.NewReplacer("<p>", "", "</p>\n", "")
	var texts []string
	for _, post := range posts {
		texts = append(texts, markup.Replace(post.Content.Rendered))
	}
	return intactItems(texts, itemText), err
}

type wordpressMedia struct{ wordpressSession }

func (s wordpressMedia) put(site siteClient, number int) error {
	header := http.Header{
		"Content-Type":        {"text/plain"},
		"Content-Disposition": {fmt.Sprintf("attachment; filename=upload%d.txt", number)},
	}
	return s.create(site, "media", header, itemFile(number))
}

func (wordpressMedia) list(site siteClient) ([]int, error) {
	media, err := listWordPress(site, "media", "source_url")
	if err != nil {
		return nil, err
	}

	var urls []string
	for _, file := range media {
		urls = append(urls, file.SourceURL)
	}
	return intactFiles(site, urls)
}
