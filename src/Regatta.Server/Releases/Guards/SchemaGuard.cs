using System.Runtime.CompilerServices;
using System.Text;
using Regatta.Protocol.V1Ext;
using static Regatta.Server.Releases.Guards.Excerpt;

namespace Regatta.Server.Releases.Guards;

/// <summary>
/// Checks a release plan's JSON Schemas, and values against them. The calls of one instance run one at a time, which bounds their memory.
/// Thread-safe.
/// </summary>
internal sealed class SchemaGuard(ISchemaEvaluator evaluator)
{
    private const string TooCostly = "checking it takes too long or needs too much memory; simplify the schema, or use smaller values";

    private SemaphoreSlim Turn { get; } = new(1);

    /// <exception cref="ServerException">A schema is not valid.</exception>
    public async Task ThrowIfInvalidAsync(ReleasePlan plan, CancellationToken cancellationToken)
    {
        await foreach ((Subject subject, string problem) in ProblemsAsync(SchemasOf(plan), cancellationToken))
            throw ServerError.Invalid(subject.Describe(problem)).AtLine(subject.Rule.Line).ToException();
    }

    /// <summary>Describes the new values that do not match their schemas. A message can quote its value.</summary>
    public IAsyncEnumerable<string> MismatchesAsync(
        ReleasePlan plan, IReadOnlyList<ValueChange> changes, CancellationToken cancellationToken)
    {
        return ProblemsAsync(SchemasOf(plan).SelectMany(WithValues), cancellationToken)
            .Select(static found => found.Subject.Describe(found.Problem));

        IEnumerable<Subject> WithValues(Subject schema)
        {
            cancellationToken.ThrowIfCancellationRequested();
            IEnumerable<Subject> values = changes.Where(change => change.HasAfter && change.Key.Span.StartsWith(schema.Rule.Prefix.Span))
                .Select(change => schema with { Change = change });
            return values.Any() ? values.Prepend(schema) : [];
        }
    }

    private static IEnumerable<Subject> SchemasOf(ReleasePlan plan) =>
        plan.Guards?.Schemas.Select(static rule => new Subject(rule, Change: null)) ?? [];

    private async IAsyncEnumerable<(Subject Subject, string Problem)> ProblemsAsync(
        IEnumerable<Subject> subjects, [EnumeratorCancellation] CancellationToken cancellationToken)
    {
        if (!subjects.Any())
            yield break;
        await Turn.WaitAsync(cancellationToken);
        try
        {
            await using IAsyncEnumerator<string> answers = evaluator
                .EvaluateAsync(subjects.Select(static subject => subject.Input), cancellationToken).GetAsyncEnumerator(cancellationToken);
            foreach (Subject subject in subjects)
            {
                if (!await answers.MoveNextAsync())
                {
                    yield return (subject, TooCostly);
                    yield break;
                }

                if (answers.Current.Length > 0)
                    yield return (subject, answers.Current);
            }
        }
        finally
        {
            Turn.Release();
        }
    }

    /// <param name="Change">Null for the schema itself.</param>
    private readonly record struct Subject(ValueSchema Rule, ValueChange? Change)
    {
        public SchemaInput Input => new(IsSchema: Change is null, Change?.After.Memory ?? Encoding.UTF8.GetBytes(Rule.Schema));

        public string Describe(string problem) => Change is null
            ? $"the schema for {Quoted(Rule.Prefix)} is not valid: {problem.TrimEnd('.')}; correct the schema"
            : $"{Quoted(Change.Key)} does not match the schema for {Quoted(Rule.Prefix)}: {problem}";
    }
}
