// Mirror keeps an application's settings current. Replace parse and use with your own code. See docs/how-to/any-language.md.
//
// Usage: go run mirror.go URL[,URL...] TABLE PREFIX
package main

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"math/rand"
	"net"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"time"
)

type settings map[string]json.RawMessage

// parse turns the values into settings. An error rejects them.
func parse(values map[string]string) (settings, error) {
	if len(values) == 0 {
		return nil, errors.New("there are no keys")
	}
	parsed := settings{}
	for key, value := range values {
		if parsed[key] = []byte(value); !json.Valid(parsed[key]) {
			return nil, fmt.Errorf("%s is not JSON", key)
		}
	}
	return parsed, nil
}

func use(parsed settings) {
	json.NewEncoder(os.Stdout).Encode(parsed)
}

type mirror struct {
	table, prefix, file, application string

	timeout time.Duration // How long a node may be silent or stale.
	backoff time.Duration
	client  http.Client
	good    snapshot
}

type snapshot struct {
	Source   string            `json:"source"`
	Session  string            `json:"session"`
	Revision int64             `json:"revision"`
	Values   map[string]string `json:"values"`
}

type item struct{ Key, Value string }

type event struct {
	Kind, Detail string
	Code         string
	Item         item
	Revision     int64
	More         bool
	StalenessMs  *int64 `json:"staleness_ms"`
}

var errRefused = errors.New("the node refused the request")

// errGone is no fault of the node, unless it persists: its history has changed since the listing began.
var errGone = errors.New("HTTP 410")

const maxRetries = 3

func (m *mirror) run(nodes []string) {
	if err := m.load(); err != nil && !errors.Is(err, os.ErrNotExist) {
		log.Printf("ignoring %s: %v", m.file, err)
	}
	for i, retries := 0, 0; ; {
		switch err := m.follow(nodes[i]); {
		case err == nil:
			retries = 0
		case errors.Is(err, errGone) && retries < maxRetries:
			retries++
		default:
			log.Printf("leaving %s: %v", nodes[i], err)
			i, retries = (i+1)%len(nodes), 0
		}
		time.Sleep(time.Duration(rand.Int63n(int64(m.backoff))))
		if m.backoff *= 2; m.backoff > m.timeout {
			m.backoff = m.timeout
		}
	}
}

// follow lists the keys, and watches them until the node fails. It returns nil if they must be listed again, as after a promotion.
func (m *mirror) follow(node string) error {
	latest, eventID, err := m.listKeys(node)
	if err != nil {
		return err
	}
	response, err := m.call("GET", node, "watch", url.Values{"prefix": {m.prefix}, "after": {eventID}}, "")
	if err != nil {
		return err
	}
	defer response.Body.Close()
	stream := bufio.NewReader(response.Body)
	var offered, mustAnswer bool
	var rejection error
	freshAt := time.Now()
	for {
		e, err := readEvent(stream)
		switch {
		case err != nil:
			return err
		case e.Kind == "error" && e.Code == "history_gone":
			return nil
		case e.Kind == "error":
			return errors.New(e.Detail)
		case e.Kind == "put":
			latest.put(e.Item)
		case e.Kind == "delete":
			delete(latest.Values, e.Item.Key)
		}
		// The values are a mix of revisions within a transaction, and until the watch has caught up with the last page.
		if e.More || e.Revision < latest.Revision {
			continue
		}
		if !offered || e.Revision != latest.Revision {
			latest.Revision = e.Revision
			rejection = m.offer(latest)
			offered, mustAnswer = true, e.Revision > 0
		}
		if e.Kind == "progress" {
			if e.StalenessMs != nil { // It is unknown for a moment after a start, and during a promotion.
				freshAt = time.Now().Add(-time.Duration(*e.StalenessMs) * time.Millisecond)
			}
			if time.Since(freshAt) > m.timeout {
				return errors.New("the node is stale")
			}
			m.backoff = time.Second
		}
		if mustAnswer {
			mustAnswer = m.answer(node, e.Revision, rejection)
		}
	}
}

// listKeys also returns the event ID to watch after. A node refuses if its data is older than the last good copy.
func (m *mirror) listKeys(node string) (snapshot, string, error) {
	listed, eventID, err := m.readPages(node, url.Values{"min_revision": {fmt.Sprint(m.good.Revision)}}, m.good.Session)
	if errors.Is(err, errRefused) {
		// The copy is damaged, or from another history, as after a restore. Only a node that is up to date may replace it.
		return m.readPages(node, url.Values{"max_staleness": {"1ms"}}, "")
	}
	return listed, eventID, err
}

func (m *mirror) readPages(node string, query url.Values, session string) (snapshot, string, error) {
	listed := snapshot{Source: m.good.Source, Session: session, Values: map[string]string{}}
	for {
		var page struct {
			Items      []item
			Revision   int64
			EventID    string `json:"event_id"`
			NextCursor string `json:"next_cursor"`
		}
		query.Set("prefix", m.prefix)
		response, err := m.call("GET", node, "kv", query, listed.Session)
		if err == nil {
			err = decode(response, &page)
		}
		if err != nil {
			return snapshot{}, "", err
		}
		listed.Session, listed.Revision = response.Header.Get("regatta-session"), page.Revision
		for _, it := range page.Items {
			listed.put(it)
		}
		if page.NextCursor == "" {
			return listed, page.EventID, nil
		}
		query = url.Values{"cursor": {page.NextCursor}}
	}
}

// offer saves and uses a copy, or returns the reason for rejecting it.
func (m *mirror) offer(s snapshot) error {
	s = s.clone()
	parsed, err := parse(s.Values)
	if err != nil {
		log.Printf("rejected revision %d: %v", s.Revision, err)
		return fmt.Errorf("invalid settings: %w", err)
	}
	if err := s.save(m.file); err != nil {
		log.Printf("cannot save the copy: %v", err)
	}
	if !reflect.DeepEqual(s.Values, m.good.Values) {
		use(parsed)
	}
	m.good = s
	return nil
}

// answer accepts or rejects a staged release, and reports whether the answer must be repeated.
func (m *mirror) answer(node string, revision int64, rejection error) bool {
	query := url.Values{"revision": {fmt.Sprint(revision)}, "application": {m.application}}
	if rejection != nil {
		query.Set("rejected", "true")
		query.Set("reason", fmt.Sprintf("%.200s", rejection))
	}
	var reply struct{ Release int64 }
	response, err := m.call("PUT", node, "acknowledge", query, "")
	if err == nil {
		err = decode(response, &reply)
	}
	if err != nil {
		log.Printf("cannot answer the release: %v", err)
	}
	return err != nil || reply.Release != 0
}

func (m *mirror) load() error {
	data, err := os.ReadFile(m.file)
	if err != nil {
		return err
	}
	var saved snapshot
	if err := json.Unmarshal(data, &saved); err != nil {
		return err
	}
	if saved.Source != m.good.Source {
		return errors.New("it is a copy of other keys")
	}
	return m.offer(saved)
}

func (m *mirror) call(method, node, route string, query url.Values, session string) (*http.Response, error) {
	request, err := http.NewRequest(method, fmt.Sprintf("%s/v1/%s/%s?%s", node, route, m.table, query.Encode()), nil)
	if err != nil {
		return nil, err
	}
	request.Header.Set("regatta-application", url.PathEscape(m.application))
	request.Header.Set("regatta-session", url.PathEscape(session))
	if path := os.Getenv("REGATTA_TOKEN_FILE"); path != "" {
		token, err := os.ReadFile(path) // Read it each time, because tokens are rotated.
		if err != nil {
			return nil, err
		}
		request.Header.Set("Authorization", "Bearer "+strings.TrimSpace(string(token)))
	}
	response, err := m.client.Do(request)
	if err != nil || response.StatusCode == http.StatusOK {
		return response, err
	}
	defer response.Body.Close()
	problem, _ := io.ReadAll(response.Body)
	if bytes.Contains(problem, []byte(`"OTHER_DEPLOYMENT"`)) {
		return nil, fmt.Errorf("it belongs to another deployment; to use its data, stop, delete %s, and start again", m.file)
	}
	if response.StatusCode == http.StatusBadRequest || response.StatusCode == http.StatusConflict {
		return nil, fmt.Errorf("%w: %s", errRefused, bytes.TrimSpace(problem))
	}
	if response.StatusCode == http.StatusGone {
		return nil, fmt.Errorf("%w: %s", errGone, bytes.TrimSpace(problem))
	}
	return nil, fmt.Errorf("HTTP %d: %s", response.StatusCode, bytes.TrimSpace(problem))
}

func decode(response *http.Response, target any) error {
	defer response.Body.Close()
	return json.NewDecoder(response.Body).Decode(target)
}

func readEvent(stream *bufio.Reader) (event, error) {
	var e event
	for {
		line, err := stream.ReadString('\n')
		if err != nil {
			return e, err
		}
		switch field, text, _ := strings.Cut(strings.TrimSpace(line), ": "); field {
		case "event":
			e.Kind = text
		case "data":
			err := json.Unmarshal([]byte(text), &e)
			return e, err
		}
	}
}

func (s snapshot) put(it item) {
	if it.Key != "" { // Binary keys are left out, and binary values are empty.
		s.Values[it.Key] = it.Value
	}
}

func (s snapshot) clone() snapshot {
	values := make(map[string]string, len(s.Values))
	for key, value := range s.Values {
		values[key] = value
	}
	s.Values = values
	return s
}

// save replaces the file in one step, so that a crash leaves the old copy or the new one.
func (s snapshot) save(path string) error {
	file, err := os.OpenFile(path+".new", os.O_WRONLY|os.O_CREATE|os.O_TRUNC|os.O_SYNC, 0o600)
	if err != nil {
		return err
	}
	defer file.Close()
	if err := json.NewEncoder(file).Encode(s); err != nil {
		return err
	}
	if err := file.Close(); err != nil {
		return err
	}
	return os.Rename(file.Name(), path)
}

// idleConn fails when the node is silent. http.Client.Timeout would also end a healthy watch.
type idleConn struct {
	net.Conn
	timeout time.Duration
}

func (c idleConn) Read(buffer []byte) (int, error) {
	c.SetReadDeadline(time.Now().Add(c.timeout))
	return c.Conn.Read(buffer)
}

func (m *mirror) dial(ctx context.Context, network, address string) (net.Conn, error) {
	conn, err := (&net.Dialer{Timeout: m.timeout}).DialContext(ctx, network, address)
	if err != nil {
		return nil, err
	}
	return idleConn{conn, m.timeout}, nil
}

func getenv(name, fallback string) string {
	if value := os.Getenv(name); value != "" {
		return value
	}
	return fallback
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func main() {
	if len(os.Args) != 4 {
		log.Fatal("usage: go run mirror.go URL[,URL...] TABLE PREFIX")
	}
	m := &mirror{table: os.Args[2], prefix: os.Args[3], backoff: time.Second}
	m.timeout = must(time.ParseDuration(getenv("MIRROR_TIMEOUT", "30") + "s"))
	m.file = must(filepath.Abs(getenv("MIRROR_FILE", "last-good.json")))
	m.application = fmt.Sprintf("mirror@%s:%s", must(os.Hostname()), m.file)
	m.good.Source = m.table + "/" + m.prefix
	config := &tls.Config{}
	if path := os.Getenv("REGATTA_CACERT"); path != "" {
		config.RootCAs = x509.NewCertPool()
		config.RootCAs.AppendCertsFromPEM(must(os.ReadFile(path)))
	}
	m.client.Transport = &http.Transport{DialContext: m.dial, TLSClientConfig: config, DisableKeepAlives: true}
	m.run(strings.Split(os.Args[1], ","))
}
