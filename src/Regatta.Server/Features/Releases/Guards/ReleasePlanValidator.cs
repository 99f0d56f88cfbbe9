using Google.Protobuf;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Catalogue;
using Regatta.Server.Features.Releases.Readers;
using Regatta.Server.Features.Releases.Records;
using static Regatta.Server.Features.Releases.Guards.TextExcerpt;

namespace Regatta.Server.Features.Releases.Guards;

/// <summary>Validates release plans, except for their schemas. Each problem reads "line N: what is wrong; what to do". Pure.</summary>
internal static class ReleasePlanValidator
{
    // Rings never share a revision number. Each ring uses only the numbers with one remainder modulo 64, and 31 remainders are available
    // (see StagedRevisionScheme). A plan can use at most half of them, because the old and new rings coexist while a plan is being
    // replaced.
    private const int MaxRings = 15;

    // The plan's size is limited because it is stored again with every step of a release.
    private const int MaxPlanBytes = 128 << 10;

    // Each is replaced by a longer name, once for every ring.
    private const int MaxVariables = 100;

    // Unknown fields grow a hundredfold in memory, and every site keeps the plan. This leaves room for the settings of a newer version.
    private const int MaxUnknownFieldBytes = 4 << 10;

    private const int MaxHealthChecks = 20;
    private const int MaxBakeDays = 365;
    private const int MaxDetailLength = 500;

    public static ServerError? Validate(string table, ReleasePlan? plan)
    {
        if (plan is null)
            return ServerError.Invalid("the plan is missing from the request; provide one with at least two rings");
        if (plan.CalculateSize() > MaxPlanBytes)
            return ServerError.Invalid($"the plan and its schemas are larger than {MaxPlanBytes >> 10} KiB; shorten the schemas");
        if (UnknownFieldBytes(plan) > MaxUnknownFieldBytes)
            return ServerError.Invalid("the plan has too many fields that this version does not know; remove them, or upgrade the site");
        if (plan.Rings.Count < 2)
            return ErrorAt(plan.Rings.FirstOrDefault()?.Line, "a plan needs at least two rings; add one for the sites that go first");
        if (plan.Rings.Count > MaxRings)
            return ErrorAt(plan.Rings[MaxRings].Line, $"a plan can have at most {MaxRings} rings; merge some of them");
        if (plan.Checks.Count > MaxHealthChecks)
            return ErrorAt(plan.Checks[MaxHealthChecks].Line, $"a plan can have at most {MaxHealthChecks} checks; combine some of them");
        if (StagedTableNames.DraftOf(table).Length > TableName.MaxLength)
            return ServerError.Invalid(
                "the table's name is too long for staged releases: with '@draft' added, "
                + $"it would be longer than {TableName.MaxLength} characters; use a table with a shorter name");
        return plan.Rings.Select((ring, index) => ErrorAt(ring.Line, ValidateRing(table, plan, index) ?? ValidateSites(plan, index)))
            .Concat(plan.Checks.Select(static check => ErrorAt(check.Line, ValidateCheck(check))))
            .Append(ErrorAt(plan.Webhook?.Line, ValidateWebhook(plan.Webhook)))
            .Append(ErrorAt(plan.Thresholds?.Line, ValidatePercent("min-sites", plan.Thresholds?.MinSitesPercent)))
            .Append(ErrorAt(plan.Thresholds?.Line, ValidatePercent("max-lost-watchers", plan.Thresholds?.MaxLostWatchersPercent)))
            .Append(ErrorAt(plan.Thresholds?.Line, ValidateMaxRejections(plan)))
            .Append(ErrorAt(plan.Guards?.Line, ValidatePercent("max-deleted", plan.Guards?.MaxDeletedPercent)))
            .FirstOrDefault(static problem => problem is not null);
    }

    /// <summary>The last ring is exempt, because it also takes sites that are added later.</summary>
    public static ServerError? CheckEmptyRings(ReleasePlan plan, IReadOnlyCollection<string> sites)
    {
        if (plan.Rings.SkipLast(1).FirstOrDefault(ring => !sites.Any(site => plan.RingOf(site).Name == ring.Name)) is not { } empty)
            return null;
        return ErrorAt(empty.Line, $"ring '{empty.Name}' matches no known site; start the site first, or use one of: "
            + Truncate(string.Join(", ", sites.Distinct().Order(StringComparer.Ordinal)), MaxDetailLength));
    }

    private static int UnknownFieldBytes(ReleasePlan plan) =>
        plan.CalculateSize() - ReleasePlan.Parser.WithDiscardUnknownFields(true).ParseFrom(plan.ToByteArray()).CalculateSize();

    private static ServerError? ErrorAt(uint? line, string? problem) =>
        problem is null ? null : ServerError.Invalid(problem).AtLine(line ?? 0);

    private static string? ValidateRing(string table, ReleasePlan plan, int index) => plan.Rings[index] switch
    {
        { Name: "" } => "a ring has no name; add one, such as 'canary'",
        { Name: StagedTableNames.DraftSuffix } =>
            $"the name '{StagedTableNames.DraftSuffix}' is reserved; choose another name for the ring",
        { Name: var name } when StagedTableNames.RingOf(table, name).Length > TableName.MaxLength =>
            $"the ring name {Quoted(name)} is too long; use at most {TableName.MaxLength - table.Length - 1} characters",
        { Name: var name } when TableName.Validate(name) is not null =>
            $"{Quoted(name)} is not a valid ring name; use letters, digits, '.', '_' and '-', and start with a letter or digit",
        { Name: var name } when plan.Rings.Take(index).Any(other => other.Name == name) => $"two rings are named '{name}'; rename one",
        { Approve: true } when index == 0 => "the first ring cannot wait for approval, because a person starts the release; remove approve",
        { BakeMs: > MaxBakeDays * TimeSpan.MillisecondsPerDay } => $"the bake time is too long; use at most {MaxBakeDays} days",
        { DeadlineMs: > MaxBakeDays * TimeSpan.MillisecondsPerDay } => $"the deadline is too late; use at most {MaxBakeDays} days",
        { DeadlineMs: > 0 } ring when ring.DeadlineMs <= ring.BakeMs =>
            "the deadline would end before the bake time; make the deadline longer",
        _ => null,
    };

    private static string? ValidateSites(ReleasePlan plan, int index)
    {
        RingPlan ring = plan.Rings[index];
        if (index == plan.Rings.Count - 1)
            return ring.Sites.Count == 0 ? null : $"the last ring, '{ring.Name}', gets all other sites; remove its list of sites";
        if (ring.Sites.Count == 0)
            return $"ring '{ring.Name}' has no sites; list them, or make it the last ring";
        foreach (string site in ring.Sites)
        {
            if (site == "*")
                return "'*' would leave no site for the last ring; use site names, or prefixes such as 'eu-*'";
            if (site.Length == 0 || site.AsSpan(..^1).Contains('*'))
                return $"{Quoted(site)} is not a valid site; use a site's name, or a prefix followed by *";
            foreach (RingPlan earlier in plan.Rings.Take(index))
            {
                if (earlier.Sites.FirstOrDefault(other => Covers(other, site) || Covers(site, other)) is not { } conflict)
                    continue;
                if (conflict == site)
                    return $"site {Quoted(site)} is in two rings, '{earlier.Name}' and '{ring.Name}'; remove it from one";
                return $"{Quoted(site)} overlaps {Quoted(conflict)} in ring '{earlier.Name}'; change one so that no site is in two rings";
            }
        }

        return null;

        // Whether `pattern` matches every site that `other` does, as "eu-*" does for "eu-west-*". Patterns are only names or prefixes, so
        // it is enough to match `other` as if it were a site name.
        static bool Covers(string pattern, string other) => Placement.Matches(pattern, other);
    }

    private static bool HasValidUrl(ReleaseCheck check)
    {
        string url = check.HasHttp ? check.Http : check.Prometheus;
        // Replace '$' before parsing, because variables such as $ring are allowed in the host name.
        return IsWebUrl(url.Replace('$', 'x'));
    }

    private static string? ValidateMaxRejections(ReleasePlan plan)
    {
        if (plan.Thresholds?.MaxRejections >= ReleaseAckTracker.MaxRejections)
            return $"max-rejections is too high; use less than {ReleaseAckTracker.MaxRejections}";
        return null;
    }

    // The messages do not quote the URL, which may contain a password.
    private static string? ValidateCheck(ReleaseCheck check) => check switch
    {
        { HasHttp: false, HasPrometheus: false } => "a check has no URL; add http or prometheus",
        _ when (check.Http + check.Prometheus + check.Query).AsSpan().Count('$') > MaxVariables =>
            $"a check can use $ at most {MaxVariables} times; shorten it",
        _ when !HasValidUrl(check) => "the check's URL is not valid; use the form http://HOST:PORT/PATH, or https",
        { HasPrometheus: true } when string.IsNullOrWhiteSpace(check.Query) =>
            "a Prometheus check has no query; add one, with min or max",
        { HasHttp: true } when check.Query.Length > 0 || check.HasMin || check.HasMax =>
            "an HTTP check takes no query, min or max; remove them, or use prometheus",
        _ when PromQl.IsComparison(check.Query) =>
            "the query is a comparison, which hides bad series or NaN; instead of `errors < 0.01`, write `query: errors` and `max: 0.01`",
        { HasPrometheus: true, HasMin: false, HasMax: false } => "a Prometheus check needs min or max; add one, such as `max: 0.01`",
        _ when !double.IsFinite(check.Min) || !double.IsFinite(check.Max) => "min and max must be finite; use a number, such as 0.01",
        { HasMin: true, HasMax: true } when check.Min > check.Max => "min is above max, so the check can never pass; swap them",
        _ => null,
    };

    private static string? ValidateWebhook(ReleaseWebhook? webhook) =>
        webhook is null || IsWebUrl(webhook.Url) ? null : "the webhook's URL is not valid; use the form https://HOST:PORT/PATH, or http";

    private static bool IsWebUrl(string url) => Uri.TryCreate(url, UriKind.Absolute, out Uri? parsed) && parsed.Scheme is "http" or "https";

    private static string? ValidatePercent(string name, uint? percent) => percent > 100 ? $"{name} is {percent}%; use 0% to 100%" : null;
}
