using Google.Protobuf;
using Regatta.Cli.Input;
using Regatta.Cli.Running;
using Regatta.Cli.Settings;
using Regatta.Protocol.V1Ext;

namespace Regatta.Cli.Commands.Releases;

/// <summary>Reads a release plan from YAML. Checks field names and types; the server checks whether the plan makes sense.</summary>
internal static class PlanFile
{
    /// <exception cref="CommandException">The file, or a schema that it names, is unreadable or malformed.</exception>
    public static ReleasePlan Read(string path)
    {
        PlanField plan = new("the plan", Parse(path));
        plan.Allow("rings", "checks", "thresholds", "guards", "hotfix-keys", "second-person", "webhook");
        return new ReleasePlan
        {
            Rings = { plan.Items("rings", "a ring").Select(Ring) },
            Checks = { plan.Items("checks", "a check").Select(Check) },
            Webhook = plan["webhook"] is { } webhook ? new ReleaseWebhook { Url = webhook.AsText(), Line = webhook.Line } : null,
            SecondPerson = plan["second-person"]?.AsBoolean() ?? false,
            Thresholds = plan["thresholds"] is { } thresholds ? Thresholds(thresholds) : null,
            Guards = plan["guards"] is { } guards ? Guards(guards, Path.GetDirectoryName(path)!) : null,
            HotfixKeys = { plan.Items("hotfix-keys", "a key prefix").Select(static prefix => ByteString.CopyFromUtf8(prefix.AsText())) },
        };
    }

    private static ConfigNode Parse(string path)
    {
        try
        {
            return ConfigSyntax.ReadYaml(path, UserFile.ReadText(path));
        }
        catch (FormatException e)
        {
            throw CommandException.Usage(e.Message);
        }
    }

    private static RingPlan Ring(PlanField ring)
    {
        ring.Allow("name", "sites", "bake", "deadline", "approve");
        return new RingPlan
        {
            Name = ring.Required("name").AsText(),
            Sites = { ring.Items("sites", "a site").Select(static site => site.AsText()) },
            BakeMs = ring["bake"]?.AsMilliseconds() ?? 0,
            DeadlineMs = ring["deadline"]?.AsMilliseconds() ?? 0,
            Approve = ring["approve"]?.AsBoolean() ?? false,
            Line = ring.Line,
        };
    }

    private static ReleaseCheck Check(PlanField check)
    {
        check.Allow("http", "prometheus", "query", "min", "max", "allowed-failures");
        uint allowed = check["allowed-failures"]?.AsCount() ?? 0;
        ReleaseCheck common = new() { Query = check["query"]?.AsText() ?? "", AllowedFailures = allowed, Line = check.Line };
        if (check["min"] is { } min)
            common.Min = min.AsNumber();
        if (check["max"] is { } max)
            common.Max = max.AsNumber();
        return (check["http"], check["prometheus"]) switch
        {
            ({ } url, null) => new ReleaseCheck(common) { Http = url.AsText() },
            (null, { } url) => new ReleaseCheck(common) { Prometheus = url.AsText() },
            _ => throw check.Error("a check needs either http or prometheus", "give each URL its own entry under checks"),
        };
    }

    private static ReleaseThresholds Thresholds(PlanField field)
    {
        field.Allow("min-sites", "min-readers", "max-rejections", "max-lost-watchers");
        ReleaseThresholds thresholds = new() { MaxRejections = field["max-rejections"]?.AsCount() ?? 0, Line = field.Line };
        if (field["min-sites"] is { } sites)
            thresholds.MinSitesPercent = sites.AsPercent();
        if (field["min-readers"] is { } readers)
            thresholds.MinReaders = readers.AsCount();
        if (field["max-lost-watchers"] is { } watchers)
            thresholds.MaxLostWatchersPercent = watchers.AsPercent();
        return thresholds;
    }

    private static ReleaseGuards Guards(PlanField field, string directory)
    {
        field.Allow("max-growth", "max-deleted", "schemas");
        ReleaseGuards guards = new() { Line = field.Line };
        if (field["max-growth"] is { } growth)
            guards.MaxGrowthPercent = growth.AsPercent();
        if (field["max-deleted"] is { } deleted)
            guards.MaxDeletedPercent = deleted.AsPercent();
        if (field["schemas"] is { } schemas)
            guards.Schemas.AddRange(schemas.Entries.Select(schema => Schema(schema, directory)));
        return guards;
    }

    private static ValueSchema Schema(PlanField entry, string directory)
    {
        const string Hint = "give the path of a JSON Schema file, relative to the plan";
        if (entry.Node is not ConfigScalar { Text: { } file })
            throw entry.Error($"the schema for {entry.Name} must be a file name", Hint);
        try
        {
            string schema = UserFile.ReadText(Path.Combine(directory, file));
            return new ValueSchema { Prefix = ByteString.CopyFromUtf8(entry.Name), Schema = schema, Line = entry.Line };
        }
        catch (CommandException e)
        {
            throw entry.Error(e.Message, Hint);
        }
    }
}
