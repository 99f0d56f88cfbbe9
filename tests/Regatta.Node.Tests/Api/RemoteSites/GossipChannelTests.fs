module Regatta.Node.Tests.GossipChannelTests

open System
open System.Collections.Immutable
open Expecto
open Microsoft.Extensions.Time.Testing
open Regatta.Protocol.Channels

let tests =
    testCase "gossip keeps the channel to the upstream, at most 32 in all, and none that is idle" (fun () ->
        let clock, opened, second = FakeTimeProvider(), ResizeArray<ChannelSet>(), TimeSpan.FromSeconds 1.

        let settings =
            ChannelSettings(ConnectTimeout = second, PingDelay = second, PingTimeout = second, MaxReceiveBytes = Nullable(), Clock = clock)

        let connect (node: Uri) =
            opened.Add(new ChannelSet(ImmutableArray.Create<Uri> node, settings))
            Seq.last opened

        let isOpen (channel: ChannelSet) =
            try
                channel.Current.Index = 0
            with :? ObjectDisposedException ->
                false

        use gossip = new Regatta.Api.RemoteSites.GossipChannelCache((fun node -> connect node), clock)
        let call (host: string) = Expect.isTrue (isOpen (gossip.GetOrOpen(Uri $"http://{host}"))) host

        for n in 1..100 do
            List.iter call [ "upstream"; $"edge-{n}" ]

        Expect.equal (opened.Count, Seq.length (Seq.filter isOpen opened)) (101, 32) "opened, and still open"
        clock.Advance(TimeSpan.FromSeconds 20.)
        call "upstream"
        Expect.equal (Seq.length (Seq.filter isOpen opened)) 1 "open after a quiet time")
