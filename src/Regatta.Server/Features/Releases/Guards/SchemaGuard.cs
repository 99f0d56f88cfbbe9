using System.Runtime.CompilerServices;
using System.Text;
using Regatta.Protocol;
using Regatta.Protocol.V1Ext;
using static Regatta.Server.Features.Releases.Guards.TextExcerpt;

namespace Regatta.Server.Features.Releases.Guards;

/// <summary>The calls of one instance run one at a time, which bounds their memory. Thread-safe.</summary>
internal sealed class SchemaGuard(ISchemaEvaluator evaluator)
{
    private SemaphoreSlim EvaluationLock { get; } = new(1);

    /// <exception cref="ServerException">A schema is not valid.</exception>
    public async Task ThrowIfInvalidAsync(ReleasePlan plan, CancellationToken cancellationToken)
    {
        await foreach ((ValidationTarget target, string problem) in FindProblemsAsync(SchemasOf(plan), cancellationToken))
            throw ServerError.Invalid(problem).AtLine(target.Rule.Line).ToException();
    }

    /// <summary>Describes the new values that do not match their schemas. A message can quote its value.</summary>
    public IAsyncEnumerable<string> FindMismatchesAsync(
        ReleasePlan plan, IReadOnlyList<ValueChange> changes, CancellationToken cancellationToken)
    {
        return FindProblemsAsync(SchemasOf(plan).SelectMany(WithValues), cancellationToken)
            .Select(static result => result.Problem);

        IEnumerable<ValidationTarget> WithValues(ValidationTarget schema)
        {
            cancellationToken.ThrowIfCancellationRequested();
            IEnumerable<ValidationTarget> values = changes
                .Where(change => change.HasAfter && change.Key.Span.StartsWith(schema.Rule.Prefix.Span))
                .Select(change => schema with { Change = change, IsStrict = RequiresStrictJson(plan.Guards, change) });
            return values.Any() ? values.Prepend(schema) : [];
        }
    }

    private static bool RequiresStrictJson(ReleaseGuards guards, ValueChange change) =>
        guards is { HasLenientJson: true, LenientJson: false } && !StrictJson.IsLenientName(change.Key.ToStringUtf8());

    private static IEnumerable<ValidationTarget> SchemasOf(ReleasePlan plan) =>
        plan.Guards?.Schemas.Select(static rule => new ValidationTarget(rule, Change: null)) ?? [];

    private async IAsyncEnumerable<(ValidationTarget Target, string Problem)> FindProblemsAsync(
        IEnumerable<ValidationTarget> targets, [EnumeratorCancellation] CancellationToken cancellationToken)
    {
        if (!targets.Any())
            yield break;
        await EvaluationLock.WaitAsync(cancellationToken);
        try
        {
            await using IAsyncEnumerator<string> results = evaluator
                .EvaluateAsync(targets.Select(static target => target.Input), cancellationToken).GetAsyncEnumerator(cancellationToken);
            foreach (ValidationTarget target in targets)
            {
                if (!await results.MoveNextAsync())
                {
                    yield return (target, target.DescribeExceededLimit());
                    yield break;
                }

                if ((results.Current.Length > 0 ? target.Describe(results.Current) : target.FindLenientSyntax()) is { } problem)
                    yield return (target, problem);
            }
        }
        finally
        {
            EvaluationLock.Release();
        }
    }

    /// <param name="Change">Null for the schema itself.</param>
    private readonly record struct ValidationTarget(ValueSchema Rule, ValueChange? Change, bool IsStrict = false)
    {
        public SchemaInput Input => new(IsSchema: Change is null, Change?.After.Memory ?? Encoding.UTF8.GetBytes(Rule.Schema));

        public string? FindLenientSyntax()
        {
            if (IsStrict && StrictJson.FindViolation(Input.Json.Span) is { } violation)
            {
                return $"{Quoted(Change!.Key)} is not valid JSON: {violation}; if all readers accept that, end the key in .jsonc, "
                    + "or add `lenient-json: true` to the guards";
            }

            return null;
        }

        public string DescribeExceededLimit() =>
            $"checking {(Change is null ? "" : $"{Quoted(Change.Key)} against ")}the schema for {Quoted(Rule.Prefix)} takes too long or "
            + "needs too much memory; simplify the schema, use smaller values, or try again if the node was overloaded";

        public string Describe(string problem)
        {
            if (Change is null)
                return $"the schema for {Quoted(Rule.Prefix)} is not valid: {problem.TrimEnd('.')}; correct the schema";
            return $"{Quoted(Change.Key)} does not match the schema for {Quoted(Rule.Prefix)}: {problem}";
        }
    }
}
