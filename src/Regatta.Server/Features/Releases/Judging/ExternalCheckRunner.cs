using Regatta.Core;
using Regatta.Protocol.Peer;
using Regatta.Protocol.V1Ext;
using Regatta.Security;
using Regatta.Security.Connections;
using Regatta.Server.Features.Releases.Records;

namespace Regatta.Server.Features.Releases.Judging;

/// <summary>Runs the HTTP and Prometheus health checks that a release plan defines. Thread-safe.</summary>
internal sealed class ExternalCheckRunner(HttpClient http, TimeProvider time)
{
    private const int MaxBodyBytes = 1 << 20;
    private const int InitialBodyBufferBytes = 16 << 10;
    private const int MaxNameLength = 200;
    private const string UnreachableRemedy =
        "make it reachable from every node of the leader site, or correct the plan and run `regatta release init`";

    private static readonly TimeSpan RequestTimeout = TimeSpan.FromSeconds(5);

    // A plan can run 300 checks at once, so only a few may hold a large body.
    private SemaphoreSlim LargeBodySlots { get; } = new(2);

    /// <summary>Runs each check for every ring. An unhealthy or empty result is not an error.</summary>
    /// <exception cref="ServerException">A check cannot be reached, or its answer cannot be used.</exception>
    public async Task ThrowIfUnusableAsync(Decision decision, CancellationToken cancellationToken)
    {
        ReleaseCheck[] checks = PlanUrls.ExpandChecks(decision);
        ExternalCheckResult[] results = await Task.WhenAll(checks.Select(check => RunCheckAsync(decision, check, cancellationToken)));
        if (checks.Zip(results).FirstOrDefault(static pair => pair.Second.Remedy is not null) is ({ } broken, { } result))
            throw ServerError.FailedPrecondition($"a check in the release plan does not work: {Describe(broken, result)}; {result.Remedy}")
                .AtLine(broken.Line).ToException();
    }

    /// <summary>Runs every check for the rings that have the release. A cancelled check gets the verdict Unknown.</summary>
    /// <param name="now">The monotonic time with which to stamp the results.</param>
    public async Task<DatedEvidence[]> RunAsync(
        Decision decision, CheckFailureStreaks streaks, TimeSpan now, CancellationToken cancellationToken)
    {
        (int Check, Evidence Result)[] results = await Task.WhenAll(
            ReleaseVerdictRules.ReachedRings(decision)
                .SelectMany(ring => decision.Plan.Checks.Select((_, index) => RunOneAsync(ring.Name, index))));
        return [.. results.Select(pair => streaks.RecordResult(decision, pair.Check, pair.Result, now))];

        async Task<(int, Evidence)> RunOneAsync(string ring, int index)
        {
            ReleaseCheck check = PlanUrls.ExpandVariables(decision.Plan.Checks[index], decision.Table, ring, decision.Release);
            ExternalCheckResult result = await RunCheckAsync(decision, check, cancellationToken);
            string detail = Describe(check, result);
            return (index, new Evidence { Kind = Evidence.Types.Kind.Check, Ring = ring, Verdict = result.Verdict, Detail = detail });
        }
    }

    private static string Describe(ReleaseCheck check, ExternalCheckResult result)
    {
        string name = check.HasHttp ? UrlCredentials.Redact(check.Http) : $"`{check.Query}` at {UrlCredentials.Redact(check.Prometheus)}";
        return $"{UntrustedText.SanitizeLine(name, MaxNameLength)} {result.Detail}";
    }

    private async Task<ExternalCheckResult> RunCheckAsync(Decision decision, ReleaseCheck check, CancellationToken cancellationToken)
    {
        string url = check.HasHttp ? check.Http : $"{check.Prometheus.TrimEnd('/')}/api/v1/query?query={Uri.EscapeDataString(check.Query)}";
        if (!Uri.TryCreate(url, UriKind.Absolute, out Uri? uri) || uri.Scheme is not ("http" or "https"))
            return ExternalCheckResult.Unusable("has no valid URL", "use one like https://host:port/path");
        using HttpRequestMessage request = PlanHttpHandler.CreateRequest(decision, HttpMethod.Get, uri);
        using TimeLimit limit = new(RequestTimeout, time, cancellationToken);
        try
        {
            using HttpResponseMessage response = await http.SendAsync(request, HttpCompletionOption.ResponseHeadersRead, limit.Token);
            if (check.HasHttp)
                return ExternalCheckResult.FromHttp((int)response.StatusCode);
            return await ReadPrometheusAsync(check, response, limit.Token);
        }
        catch (Exception e) when (e is HttpRequestException or IOException)
        {
            return ExternalCheckResult.Unusable($"cannot be reached: {ConnectException.Describe(e)}", UnreachableRemedy);
        }
        catch (OperationCanceledException)
        {
            return ExternalCheckResult.Unusable("did not answer in time", UnreachableRemedy);
        }
    }

    private async Task<ExternalCheckResult> ReadPrometheusAsync(ReleaseCheck check, HttpResponseMessage response, CancellationToken token)
    {
        await using Stream stream = await response.Content.ReadAsStreamAsync(token);
        byte[] body = new byte[InitialBodyBufferBytes];
        int length = await stream.ReadAtLeastAsync(body, body.Length, throwOnEndOfStream: false, token);
        if (length < body.Length)
            return ExternalCheckResult.FromPrometheus(check, (int)response.StatusCode, body[..length]);
        await LargeBodySlots.WaitAsync(token);
        try
        {
            Array.Resize(ref body, MaxBodyBytes + 1);
            length += await stream.ReadAtLeastAsync(body.AsMemory(length), body.Length - length, throwOnEndOfStream: false, token);
            if (length > MaxBodyBytes)
            {
                return ExternalCheckResult.Unusable(
                    $"returned more than {MaxBodyBytes >> 20} MiB", "aggregate the result, for example with max()");
            }

            return ExternalCheckResult.FromPrometheus(check, (int)response.StatusCode, body[..length]);
        }
        finally
        {
            LargeBodySlots.Release();
        }
    }
}
