using System.Globalization;
using System.Text.Json;
using Regatta.Protocol.V1Ext;
using Regatta.Security;
using static System.FormattableString;

namespace Regatta.Server.Features.Releases.Judging;

/// <summary>The verdict derived from the response to an HTTP or Prometheus health check. No side effects.</summary>
/// <param name="Remedy">How to fix a misconfigured or unreachable check. Null if it works, whatever its verdict.</param>
internal sealed record ExternalCheckResult(ReleaseVerdict Verdict, string Detail, string? Remedy = null)
{
    private const int MaxDetailLength = 200;

    /// <summary>What the check has returned. Shortened, because it can quote the whole response.</summary>
    public string Detail { get; } = UntrustedText.SanitizeLine(Detail, MaxDetailLength);

    public static ExternalCheckResult Unusable(string detail, string remedy) => new(ReleaseVerdict.Unknown, detail, remedy);

    public static ExternalCheckResult FromHttp(int status) => (status / 100) switch
    {
        2 => new(ReleaseVerdict.Pass, $"returned {status}"),
        5 => new(ReleaseVerdict.Fail, $"returned {status}"),
        _ => Unusable($"returned {status}", "use a URL that returns 2xx when healthy and 5xx when not, without a redirect"),
    };

    public static ExternalCheckResult FromPrometheus(ReleaseCheck check, int status, byte[] body)
    {
        try
        {
            JsonElement root = JsonElement.Parse(body);
            if (root.TryGetProperty("error", out JsonElement error))
                return Unusable($"was refused: {error}", "correct the query");
            JsonElement data = root.GetProperty("data");
            JsonElement result = data.GetProperty("result");
            return data.GetProperty("resultType").GetString() switch
            {
                "scalar" or "vector" when FindPartialWarning(root) is { } warning => new(ReleaseVerdict.Unknown, warning),
                "scalar" => FromSeries(check, [new PrometheusSeries("{}", ParseValue(result))]),
                "vector" when result.EnumerateArray().Any(static series => series.TryGetProperty("histogram", out _)) =>
                    Unusable("returned a histogram", "make it a number, for example with histogram_quantile()"),
                "vector" => FromSeries(check, [.. result.EnumerateArray().Select(ParseSeries)]),
                var type => Unusable($"returned a {type}", "use a query that returns an instant vector or a scalar"),
            };
        }
        catch (Exception e) when (e is JsonException or KeyNotFoundException or InvalidOperationException or FormatException)
        {
            return Unusable($"returned {status} without a query result", "use the server's base URL, such as http://prometheus:9090");
        }
    }

    /// <summary>
    /// Returns a message if the query result might be partial, or null. Partial data can neither pass nor fail a check: it can omit the bad
    /// series, or make a sum too low.
    /// </summary>
    private static string? FindPartialWarning(JsonElement root)
    {
        // VictoriaMetrics marks a partial result with "isPartial". Prometheus and Thanos use "warnings" instead.
        if (root.TryGetProperty("isPartial", out JsonElement partial) && partial.ValueKind == JsonValueKind.True)
            return "returned a partial result";
        if (!root.TryGetProperty("warnings", out JsonElement warnings) || warnings.ValueKind == JsonValueKind.Null)
            return null;
        return warnings.EnumerateArray().Where(static warning => !warning.ToString().StartsWith("PromQL info:", StringComparison.Ordinal))
            .Select(static warning => $"may have returned a partial result: {warning}").FirstOrDefault();
    }

    private static ExternalCheckResult FromSeries(ReleaseCheck check, PrometheusSeries[] series)
    {
        if (Array.FindAll(series, item => check.HasMax && item.Value > check.Max) is [_, ..] high)
            return new(ReleaseVerdict.Fail, Invariant($"returned {high[0].Value}, above max {check.Max}, for {FormatLabels(high)}"));
        if (Array.FindAll(series, item => check.HasMin && item.Value < check.Min) is [_, ..] low)
            return new(ReleaseVerdict.Fail, Invariant($"returned {low[0].Value}, below min {check.Min}, for {FormatLabels(low)}"));
        if (Array.FindAll(series, static item => double.IsNaN(item.Value)) is [_, ..] undefined)
            return new(ReleaseVerdict.Unknown, $"returned NaN for {FormatLabels(undefined)}");
        if (series.Length == 0)
            return new(ReleaseVerdict.Unknown, "returned no data");
        // Leave the measured values out of a passing result. They vary from one check to the next, and every change to this text is
        // committed and replicated to all sites.
        return new(ReleaseVerdict.Pass, $"is within bounds for {series.Length} series");

        static string FormatLabels(PrometheusSeries[] subset) =>
            subset.Length == 1 ? subset[0].Labels : $"{subset[0].Labels} and {subset.Length - 1} more";
    }

    private static PrometheusSeries ParseSeries(JsonElement series)
    {
        IEnumerable<string> labels =
            series.GetProperty("metric").EnumerateObject().Select(static label => $"{label.Name}=\"{label.Value}\"");
        return new PrometheusSeries($"{{{string.Join(", ", labels)}}}", ParseValue(series.GetProperty("value")));
    }

    /// <param name="sample">A Prometheus sample, which is the JSON array [time, "value"].</param>
    private static double ParseValue(JsonElement sample) => double.Parse(
        sample.EnumerateArray().Last().ToString().Replace("Inf", "Infinity", StringComparison.Ordinal), CultureInfo.InvariantCulture);

    private readonly record struct PrometheusSeries(string Labels, double Value);
}
