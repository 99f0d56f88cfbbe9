using System.Globalization;
using Regatta.Core;
using Regatta.Protocol.Peer;
using Regatta.Protocol.V1Ext;
using Regatta.Security.Connections;
using Regatta.Server.Kv.Readers;

namespace Regatta.Server.Releases.Judging;

/// <summary>Runs the HTTP and Prometheus health checks that a release plan defines. Thread-safe.</summary>
internal sealed class ReleaseChecks(HttpClient http, TimeProvider time)
{
    private const int MostBodyBytes = 1 << 20;
    private const int SmallBodyBytes = 16 << 10;
    private const int MostCharacters = 200;
    private const string Reach = "make it reachable from every node of the leader site, or correct the plan and run `regatta release init`";

    private static readonly TimeSpan Timeout = TimeSpan.FromSeconds(5);

    // A plan can run 300 checks at once, so only a few may hold a large body.
    private SemaphoreSlim LargeBodies { get; } = new(2);

    /// <summary>
    /// Runs each of the release plan's health checks for every ring, to verify that the check itself works. An unhealthy or empty result is
    /// not an error.
    /// </summary>
    /// <exception cref="ServerException">A check cannot be reached, or its answer cannot be used.</exception>
    public async Task ThrowIfUnusableAsync(string table, ReleasePlan plan, long release, CancellationToken cancellationToken)
    {
        ReleaseCheck[] checks =
            [.. plan.Checks.SelectMany(_ => plan.Rings, (check, ring) => Expand(check, table, ring.Name, release)).Distinct()];
        CheckAnswer[] answers = await Task.WhenAll(checks.Select(check => AskAsync(check, cancellationToken)));
        if (checks.Zip(answers).FirstOrDefault(static one => one.Second.Remedy is not null) is ({ } broken, { } answer))
            throw ServerError.Precondition($"a check in the release plan does not work: {Describe(broken, answer)}; {answer.Remedy}")
                .AtLine(broken.Line).ToException();
    }

    /// <summary>Runs every check for the rings that have the release. A cancelled check gets the verdict Unknown.</summary>
    /// <param name="now">The monotonic time with which to stamp the results.</param>
    public async Task<DatedEvidence[]> RunAsync(
        Decision decision, FailureStreaks streaks, TimeSpan now, CancellationToken cancellationToken)
    {
        (int Check, Evidence Result)[] results = await Task.WhenAll(
            Verdicts.Reached(decision).SelectMany(ring => decision.Plan.Checks.Select((_, index) => RunOneAsync(ring.Name, index))));
        return [.. results.Select(one => streaks.Count(decision, one.Check, one.Result, now))];

        async Task<(int, Evidence)> RunOneAsync(string ring, int index)
        {
            ReleaseCheck check = Expand(decision.Plan.Checks[index], decision.Table, ring, decision.Release);
            CheckAnswer answer = await AskAsync(check, cancellationToken);
            string detail = Describe(check, answer);
            return (index, new Evidence { Kind = Evidence.Types.Kind.Check, Ring = ring, Verdict = answer.Verdict, Detail = detail });
        }
    }

    private static ReleaseCheck Expand(ReleaseCheck check, string table, string ring, long release)
    {
        return check.HasHttp
            ? new ReleaseCheck(check) { Http = Fill(check.Http) }
            : new ReleaseCheck(check) { Prometheus = Fill(check.Prometheus), Query = Fill(check.Query) };

        string Fill(string text) => text.Replace("$table", table, StringComparison.Ordinal).Replace("$ring", ring, StringComparison.Ordinal)
            .Replace("$release", release.ToString(CultureInfo.InvariantCulture), StringComparison.Ordinal);
    }

    private static string Describe(ReleaseCheck check, CheckAnswer answer)
    {
        string name = check.HasHttp ? CheckUrls.Redact(check.Http) : $"`{check.Query}` at {CheckUrls.Redact(check.Prometheus)}";
        return $"{ShortText.Of(name, MostCharacters)} {answer.Detail}";
    }

    private async Task<CheckAnswer> AskAsync(ReleaseCheck check, CancellationToken cancellationToken)
    {
        string url = check.HasHttp ? check.Http : $"{check.Prometheus.TrimEnd('/')}/api/v1/query?query={Uri.EscapeDataString(check.Query)}";
        if (!Uri.TryCreate(url, UriKind.Absolute, out Uri? uri) || uri.Scheme is not ("http" or "https"))
            return CheckAnswer.Unusable("has no valid URL", "use one like https://host:port/path");
        using HttpRequestMessage request = new(HttpMethod.Get, uri) { Headers = { Authorization = CheckUrls.Authorization(uri) } };
        using TimeLimit limit = new(Timeout, time, cancellationToken);
        try
        {
            using HttpResponseMessage response = await http.SendAsync(request, HttpCompletionOption.ResponseHeadersRead, limit.Token);
            if (check.HasHttp)
                return CheckAnswer.OfHttp((int)response.StatusCode);
            return await ReadPrometheusAsync(check, response, limit.Token);
        }
        catch (Exception e) when (e is HttpRequestException or IOException)
        {
            return CheckAnswer.Unusable($"cannot be reached: {ConnectException.Describe(e)}", Reach);
        }
        catch (OperationCanceledException)
        {
            return CheckAnswer.Unusable("did not answer in time", Reach);
        }
    }

    private async Task<CheckAnswer> ReadPrometheusAsync(ReleaseCheck check, HttpResponseMessage response, CancellationToken token)
    {
        await using Stream stream = await response.Content.ReadAsStreamAsync(token);
        byte[] body = new byte[SmallBodyBytes];
        int length = await stream.ReadAtLeastAsync(body, body.Length, throwOnEndOfStream: false, token);
        if (length < body.Length)
            return CheckAnswer.OfPrometheus(check, (int)response.StatusCode, body[..length]);
        await LargeBodies.WaitAsync(token);
        try
        {
            Array.Resize(ref body, MostBodyBytes + 1);
            length += await stream.ReadAtLeastAsync(body.AsMemory(length), body.Length - length, throwOnEndOfStream: false, token);
            return length > MostBodyBytes
                ? CheckAnswer.Unusable($"returned more than {MostBodyBytes >> 20} MiB", "aggregate the result, for example with max()")
                : CheckAnswer.OfPrometheus(check, (int)response.StatusCode, body[..length]);
        }
        finally
        {
            LargeBodies.Release();
        }
    }
}
