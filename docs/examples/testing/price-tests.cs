#:project ../../../src/Regatta.Client
#:package xunit.v3
#:property PublishAot=false
#:property RestorePackagesWithLockFile=false

// Tests with xUnit against `regatta dev`. See docs/how-to/testing.md.

using System.Diagnostics;
using System.Text.Json;
using Regatta.Client;
using Xunit;

public sealed class PriceTests(RegattaDev dev) : IClassFixture<RegattaDev>
{
    [Fact]
    public async Task ReadsItsOwnWriteAtAFollowerSite()
    {
        using RegattaClient client = new(ClientOptions.Of(dev.Sites["us"].Grpc));
        IKeyValueTable table = client.Table("default");
        await table.PutAsync("tea", "3");
        Assert.Equal("3", (await table.GetAsync("tea"))?.Text);
    }

    [Fact]
    public async Task ReadsWhileTheLeaderSiteIsDown()
    {
        using RegattaClient client = new(ClientOptions.Of(dev.Sites["us"].Grpc));
        IKeyValueTable table = client.Table("default");
        await table.PutAsync("coffee", "4");

        await dev.SetAsync("eu", "down");
        try
        {
            Assert.Equal("4", (await table.GetAsync("coffee"))?.Text);
        }
        finally
        {
            await dev.SetAsync("eu", "up");
        }
    }
}

/// <summary>Runs the leader site eu and the follower site us, with one node each.</summary>
public sealed class RegattaDev : IAsyncLifetime
{
    private static readonly TimeSpan Timeout = TimeSpan.FromMinutes(2);

    private readonly string _directory = Directory.CreateTempSubdirectory("regatta-").FullName;
    private Process? _process;

    public Dictionary<string, Node> Sites { get; private set; } = [];

    public async ValueTask InitializeAsync()
    {
        string[] arguments = ["dev", "--sites", "eu,us", "--nodes", "1", "--base-port", "0", "--data-dir", _directory, "-o", "json"];
        _process = Process.Start(new ProcessStartInfo("regatta", arguments) { RedirectStandardOutput = true })!;
        string line = await _process.StandardOutput.ReadLineAsync().WaitAsync(Timeout)
            ?? throw new InvalidOperationException("`regatta dev` did not get ready; see its messages above");
        Sites = JsonSerializer.Deserialize<Node[]>(line, JsonSerializerOptions.Web)!.ToDictionary(node => node.Site);
    }

    /// <summary>Makes a site "down", "cut" or "up", or delays it, as with "150ms".</summary>
    public async Task SetAsync(string site, string state)
    {
        string[] arguments = ["dev", "set", site, state, "--data-dir", _directory];
        using Process command = Process.Start(new ProcessStartInfo("regatta", arguments) { RedirectStandardOutput = true })!;
        await command.WaitForExitAsync().WaitAsync(Timeout);
        Assert.Equal(0, command.ExitCode);
    }

    public async ValueTask DisposeAsync()
    {
        if (_process is not null)
        {
            _process.Kill();
            await _process.WaitForExitAsync();
            _process.Dispose();
        }
        Directory.Delete(_directory, recursive: true);
    }

    public sealed record Node(string Site, string Grpc, string Http, string Etcd);
}
