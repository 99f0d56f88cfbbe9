using System.Collections.Immutable;
using System.Globalization;
using System.Net;
using Microsoft.Extensions.Logging.Abstractions;
using Regatta.Security;

namespace Regatta.Benchmarks.Load;

internal enum LoadOperation
{
    Put,
    Get,
    LinearizableGet,
}

/// <summary>The options of <c>load</c>; one run for each operation and number of callers.</summary>
internal sealed record LoadOptions
{
    /// <summary>Tables are numbered with three digits.</summary>
    private const int MaxTables = 1000;

    public const string Usage =
        """
        usage: dotnet run -c Release --project tests/Regatta.Benchmarks -- load [options]
        Puts and gets against running nodes of Regatta or etcd; each caller sends its next request when it has the reply
        to the last one. Prints a table.

          --endpoints HOST:PORT,...    Nodes, by numeric address; connections are spread over them. [127.0.0.1:8443]
          --target regatta|etcd        What runs there. [regatta]
          --operations LIST            put, get (serializable), linearizable-get, separated by commas. [put,get,linearizable-get]
          --callers LIST               Concurrent callers; one run for each number. [64]
          --connections N              Connections that the callers share. [2]
          --rate N                     Open loop: requests per second; latency counts from when one was due. 0: closed loop. [0]
          --table NAME                 Regatta: the table. [default]
          --tables N                   Regatta: spread the callers over the tables NAME000, NAME001, ... [1]
          --session TOKEN              Regatta: sent with each request, as `regatta kv put --session FILE` stores it.
          --keys N, --value-bytes N    [100000, 128]
          --preload                    Put every key once before the first run, so that gets find them.
          --warmup S, --seconds S      Time before and during each measurement. A new process needs 10 s to warm up. [3, 10]
          --server-pids PID,...        Adds the servers' CPU time and memory.
          --follower HOST:PORT         A node of a follower site: adds the replication lag.
          --cert, --key, --cacert FILE Connect with TLS and this certificate.
          --json                       Print a JSON object for each run instead of a table.
          --label TEXT                 Copied into the JSON object.
        """;

    public bool IsEtcd { get; init; }
    public ImmutableArray<IPEndPoint> Endpoints { get; init; } = [IPEndPoint.Parse("127.0.0.1:8443")];
    public ImmutableArray<LoadOperation> Operations { get; init; } =
        [LoadOperation.Put, LoadOperation.Get, LoadOperation.LinearizableGet];
    public ImmutableArray<int> Callers { get; init; } = [64];
    public int Connections { get; init; } = 2;
    public int Rate { get; init; }
    public string Table { get; init; } = "default";
    public int Tables { get; init; } = 1;
    public string Session { get; init; } = "";
    public int Keys { get; init; } = 100_000;
    public int ValueBytes { get; init; } = 128;
    public bool Preload { get; init; }
    public TimeSpan Warmup { get; init; } = TimeSpan.FromSeconds(3);
    public TimeSpan Duration { get; init; } = TimeSpan.FromSeconds(10);
    public ImmutableArray<int> ServerPids { get; init; } = [];
    public IPEndPoint? Follower { get; init; }
    public CertificateFiles Tls { get; init; } = new();
    public bool Json { get; init; }
    public string Label { get; init; } = "";

    /// <summary>Null: no TLS.</summary>
    public CertificateStore? Certificates { get; init; }

    /// <summary>Each connection needs a caller.</summary>
    public LoadOptions ForCallers(int callers) => this with { Connections = Math.Min(Connections, callers) };

    /// <exception cref="FormatException">An option is unknown or has a wrong value; the message says which.</exception>
    public static LoadOptions Parse(IEnumerable<string> arguments)
    {
        Queue<string> rest = new(arguments);
        LoadOptions options = new();
        while (rest.TryDequeue(out string? name))
            options = options.With(
                name, () => rest.TryDequeue(out string? value) ? value : throw new FormatException($"{name} needs a value"));
        if (options.Tables > 1 && (options.IsEtcd || options.Preload))
            throw new FormatException("--tables cannot be combined with --target etcd or --preload");
        if (options.IsEtcd && options.Follower is not null)
            throw new FormatException("--follower cannot be combined with --target etcd");
        return options.Tls.Authorities.Length > 0
            ? options with { Certificates = new CertificateStore(options.Tls, TimeProvider.System, NullLogger.Instance) }
            : options;
    }

    private LoadOptions With(string name, Func<string> value) => name switch
    {
        "--target" =>
            this with { IsEtcd = value() switch { "etcd" => true, "regatta" => false, var other => throw InvalidValue(name, other) } },
        "--endpoints" => this with { Endpoints = ParseList(name, value(), IPEndPoint.Parse) },
        "--operations" => this with { Operations = ParseList(name, value(), ParseOperation) },
        "--callers" => this with { Callers = ParseList(name, value(), text => ParseInt(name, text, 1, 100_000)) },
        "--connections" => this with { Connections = ParseInt(name, value(), 1, 10_000) },
        "--rate" => this with { Rate = ParseInt(name, value(), 0, int.MaxValue) },
        "--table" => this with { Table = value() },
        "--tables" => this with { Tables = ParseInt(name, value(), 1, MaxTables) },
        "--session" => this with { Session = value() },
        "--keys" => this with { Keys = ParseInt(name, value(), 1, int.MaxValue) },
        "--value-bytes" => this with { ValueBytes = ParseInt(name, value(), 0, 32 << 10) },
        "--preload" => this with { Preload = true },
        "--warmup" => this with { Warmup = TimeSpan.FromSeconds(ParseInt(name, value(), 0, 86_400)) },
        "--seconds" => this with { Duration = TimeSpan.FromSeconds(ParseInt(name, value(), 1, 86_400)) },
        "--server-pids" => this with { ServerPids = ParseList(name, value(), text => ParseInt(name, text, 1, int.MaxValue)) },
        "--follower" => this with { Follower = IPEndPoint.Parse(value()) },
        "--cert" => this with { Tls = Tls with { Certificate = value() } },
        "--key" => this with { Tls = Tls with { Key = value() } },
        "--cacert" => this with { Tls = Tls with { Authorities = value() } },
        "--json" => this with { Json = true },
        "--label" => this with { Label = value() },
        _ => throw new FormatException($"{name} is not an option of load"),
    };

    private static LoadOperation ParseOperation(string text) => text switch
    {
        "put" => LoadOperation.Put,
        "get" => LoadOperation.Get,
        "linearizable-get" => LoadOperation.LinearizableGet,
        _ => throw InvalidValue("--operations", text),
    };

    private static ImmutableArray<T> ParseList<T>(string name, string text, Func<string, T> parse)
    {
        try
        {
            return [.. text.Split(',').Select(parse)];
        }
        catch (FormatException)
        {
            throw InvalidValue(name, text);
        }
    }

    private static int ParseInt(string name, string text, int min, int max) =>
        int.TryParse(text, NumberStyles.None, CultureInfo.InvariantCulture, out int number) && number >= min && number <= max
            ? number
            : throw InvalidValue(name, text);

    private static FormatException InvalidValue(string name, string text) => new($"{name} cannot be '{text}'");
}
