using Google.Protobuf;
using Regatta.Cli.Input;
using Regatta.Cli.Running;
using Regatta.Cli.Settings;
using Regatta.Protocol.V1Ext;

namespace Regatta.Cli.Commands.Releases;

/// <summary>Reads a release plan from YAML. Checks field names and types; the server checks whether the plan makes sense.</summary>
internal static class ReleasePlanParser
{
    /// <exception cref="CommandException">The file, or a schema that it names, is unreadable or malformed.</exception>
    public static ReleasePlan Read(string path)
    {
        YamlField plan = YamlField.Read("the plan", path);
        plan.ThrowOnUnknownFields("rings", "checks", "thresholds", "guards", "hotfix-keys", "second-person", "webhook");
        return new ReleasePlan
        {
            Rings = { plan.GetItems("rings", "a ring").Select(ParseRing) },
            Checks = { plan.GetItems("checks", "a check").Select(ParseHealthCheck) },
            Webhook = plan["webhook"] is { } webhook ? new ReleaseWebhook { Url = webhook.AsText(), Line = webhook.Line } : null,
            SecondPerson = plan["second-person"]?.AsBoolean() ?? false,
            Thresholds = plan["thresholds"] is { } thresholds ? ParseThresholds(thresholds) : null,
            Guards = plan["guards"] is { } guards ? ParseGuards(guards, Path.GetDirectoryName(path)!) : null,
            HotfixKeys = { plan.GetItems("hotfix-keys", "a key prefix").Select(static prefix => ByteString.CopyFromUtf8(prefix.AsText())) },
        };
    }

    private static RingPlan ParseRing(YamlField ring)
    {
        ring.ThrowOnUnknownFields("name", "sites", "bake", "deadline", "approve");
        return new RingPlan
        {
            Name = ring.GetRequired("name").AsText(),
            Sites = { ring.GetItems("sites", "a site").Select(static site => site.AsText()) },
            BakeMs = ring["bake"]?.AsMilliseconds() ?? 0,
            DeadlineMs = ring["deadline"]?.AsMilliseconds() ?? 0,
            Approve = ring["approve"]?.AsBoolean() ?? false,
            Line = ring.Line,
        };
    }

    private static ReleaseCheck ParseHealthCheck(YamlField check)
    {
        check.ThrowOnUnknownFields("http", "prometheus", "query", "min", "max", "allowed-failures");
        uint allowedFailures = check["allowed-failures"]?.AsCount() ?? 0;
        ReleaseCheck template = new() { Query = check["query"]?.AsText() ?? "", AllowedFailures = allowedFailures, Line = check.Line };
        if (check["min"] is { } min)
            template.Min = min.AsNumber();
        if (check["max"] is { } max)
            template.Max = max.AsNumber();
        return (check["http"], check["prometheus"]) switch
        {
            ({ } url, null) => new ReleaseCheck(template) { Http = url.AsText() },
            (null, { } url) => new ReleaseCheck(template) { Prometheus = url.AsText() },
            _ => throw check.CreateError("a check needs either http or prometheus", "give each URL its own entry under checks"),
        };
    }

    private static ReleaseThresholds ParseThresholds(YamlField field)
    {
        field.ThrowOnUnknownFields("min-sites", "min-readers", "max-rejections", "max-lost-watchers");
        ReleaseThresholds thresholds = new() { MaxRejections = field["max-rejections"]?.AsCount() ?? 0, Line = field.Line };
        if (field["min-sites"] is { } sites)
            thresholds.MinSitesPercent = sites.AsPercent();
        if (field["min-readers"] is { } readers)
            thresholds.MinReaders = readers.AsCount();
        if (field["max-lost-watchers"] is { } watchers)
            thresholds.MaxLostWatchersPercent = watchers.AsPercent();
        return thresholds;
    }

    private static ReleaseGuards ParseGuards(YamlField field, string directory)
    {
        field.ThrowOnUnknownFields("max-growth", "max-deleted", "schemas", "lenient-json");
        ReleaseGuards guards = new() { Line = field.Line };
        if (field["max-growth"] is { } growth)
            guards.MaxGrowthPercent = growth.AsPercent();
        if (field["max-deleted"] is { } deleted)
            guards.MaxDeletedPercent = deleted.AsPercent();
        if (field["schemas"] is { } schemas)
            guards.Schemas.AddRange(schemas.Entries.Select(schema => ReadSchema(schema, directory)));
        if (field["lenient-json"] is { } lenient)
            guards.LenientJson = lenient.AsBoolean();
        return guards;
    }

    private static ValueSchema ReadSchema(YamlField entry, string directory)
    {
        const string Hint = "give the path of a JSON Schema file, relative to the plan";
        if (entry.Node is not ConfigScalar { Text: { } file })
            throw entry.CreateError($"the schema for {entry.Name} must be a file name", Hint);
        try
        {
            string schema = FileArgumentReader.ReadText(Path.Combine(directory, file));
            return new ValueSchema { Prefix = ByteString.CopyFromUtf8(entry.Name), Schema = schema, Line = entry.Line };
        }
        catch (CommandException e)
        {
            throw entry.CreateError(e.Message, Hint);
        }
    }
}
