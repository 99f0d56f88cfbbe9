// Keeps a current copy of the keys with a prefix. See docs/how-to/grpc.md.
package main

import (
	"context"
	_ "embed"
	"errors"
	"fmt"
	"io"
	"log"
	"os"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/resolver"
	"google.golang.org/grpc/resolver/manual"
	pb "regatta/regattapb"
)

const listTimeout = 10 * time.Minute

//go:embed service-config.json
var serviceConfig string

// tokenFile is read for each call, because tokens are rotated.
type tokenFile string

func (file tokenFile) GetRequestMetadata(context.Context, ...string) (map[string]string, error) {
	token, err := os.ReadFile(string(file))
	return map[string]string{"authorization": "Bearer " + strings.TrimSpace(string(token))}, err
}

func (tokenFile) RequireTransportSecurity() bool { return true }

func connect(site, addresses string) (*grpc.ClientConn, error) {
	tls, err := credentials.NewClientTLSFromFile(os.Getenv("REGATTA_CACERT"), site+".regatta.internal")
	if err != nil {
		return nil, err
	}
	var state resolver.State
	for _, address := range strings.Split(addresses, ",") {
		state.Addresses = append(state.Addresses, resolver.Address{Addr: address})
	}
	nodes := manual.NewBuilderWithScheme("site")
	nodes.InitialState(state)
	reconnect := backoff.DefaultConfig
	reconnect.MaxDelay = 2 * time.Second
	return grpc.Dial("site:///"+site,
		grpc.WithResolvers(nodes),
		grpc.WithTransportCredentials(tls),
		grpc.WithPerRPCCredentials(tokenFile(os.Getenv("REGATTA_TOKEN_FILE"))),
		grpc.WithDefaultServiceConfig(serviceConfig),
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: 10 * time.Second, Timeout: 10 * time.Second}),
		grpc.WithConnectParams(grpc.ConnectParams{Backoff: reconnect, MinConnectTimeout: 20 * time.Second}))
}

type gateway struct {
	table, key, rangeEnd []byte
	values               map[string][]byte
	position             string
}

func newGateway(table, prefix string) *gateway {
	if prefix == "" {
		return &gateway{table: []byte(table), key: []byte{0}, rangeEnd: []byte{0}}
	}
	// UTF-8 has no byte 255, so the last byte can grow.
	end := []byte(prefix)
	end[len(end)-1]++
	return &gateway{table: []byte(table), key: []byte(prefix), rangeEnd: end}
}

// follow returns whether to stay at this site. Its next call then goes to another node.
func (g *gateway) follow(kv pb.KVClient) (stay bool, err error) {
	if g.position == "" {
		if err := g.load(kv); err != nil {
			return false, err
		}
	}
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	watch, err := kv.Watch(ctx)
	if err != nil {
		return false, err
	}
	create := &pb.CreateWatch{WatchId: 1, Table: g.table, Key: g.key, RangeEnd: g.rangeEnd, Position: g.position}
	if err := watch.Send(&pb.WatchRequest{Request: &pb.WatchRequest_Create{Create: create}}); err != nil {
		return false, err
	}
	var events []*pb.WatchEvent
	for {
		message, err := watch.Recv()
		if err != nil {
			return stay, err
		}
		if end := message.End; end != nil {
			switch codes.Code(end.Code) {
			// The table no longer has the position: it was compacted, discarded, restored or deleted.
			case codes.OutOfRange, codes.FailedPrecondition, codes.NotFound:
				g.position, stay = "", true
			}
			return stay, errors.New(end.Reason)
		}
		stay = true
		events = append(events, message.Events...)
		if !message.More {
			g.apply(events)
			events, g.position = nil, message.Position
		}
	}
}

func (g *gateway) load(kv pb.KVClient) error {
	ctx, cancel := context.WithTimeout(context.Background(), listTimeout)
	defer cancel()
	pages, err := kv.IterateRange(ctx, &pb.RangeRequest{Table: g.table, Key: g.key, RangeEnd: g.rangeEnd})
	if err != nil {
		return err
	}
	values, position := map[string][]byte{}, ""
	for {
		page, err := pages.Recv()
		if err == io.EOF {
			g.values, g.position = values, position
			fmt.Println("listed", len(values), "keys")
			return nil
		}
		if err != nil {
			return err
		}
		for _, pair := range page.Kvs {
			values[string(pair.Key)] = pair.Value
		}
		position = page.Position
	}
}

// apply gets whole revisions only.
func (g *gateway) apply(events []*pb.WatchEvent) {
	for _, event := range events {
		key := string(event.Kv.Key)
		if event.Type == pb.WatchEvent_PUT {
			g.values[key] = event.Kv.Value
		} else {
			delete(g.values, key)
		}
		fmt.Println(strings.ToLower(event.Type.String()), key)
	}
}

func main() {
	if len(os.Args) < 4 {
		log.Fatal("usage: gateway TABLE PREFIX SITE=IP:PORT[,IP:PORT...]...")
	}
	var sites []*grpc.ClientConn
	for _, argument := range os.Args[3:] {
		name, addresses, _ := strings.Cut(argument, "=")
		site, err := connect(name, addresses)
		if err != nil {
			log.Fatal(err)
		}
		sites = append(sites, site)
	}
	g := newGateway(os.Args[1], os.Args[2])
	for index := 0; ; {
		site := sites[index%len(sites)]
		stay, err := g.follow(pb.NewKVClient(site))
		log.Printf("%s: %v", site.Target(), err)
		pause := 100 * time.Millisecond
		if !stay {
			index, pause = index+1, time.Second
		}
		time.Sleep(pause)
	}
}
