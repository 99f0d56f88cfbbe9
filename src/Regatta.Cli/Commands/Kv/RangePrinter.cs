using System.Runtime.CompilerServices;
using Regatta.Cli.Output;
using Regatta.Client;
using Regatta.Protocol.V1;

namespace Regatta.Cli.Commands.Kv;

/// <summary>Reads a range of keys from a node page by page and prints it.</summary>
internal static class RangePrinter
{
    /// <summary>Prints the range, and returns the number of keys found.</summary>
    public static async Task<long> PrintAsync(RegattaClient client, RangeRequest request, KeyValuePrinter printer, CancellationToken token)
    {
        long found = 0;
        await foreach (RangeResponse page in Pages(client, request, token))
        {
            found += page.Kvs.Count;
            await printer.PageAsync(page, token);
        }
        await printer.EndAsync(token);
        return found;
    }

    // A single key needs only one response. A range is streamed in pages that are all from the same revision.
    private static async IAsyncEnumerable<RangeResponse> Pages(
        RegattaClient client, RangeRequest request, [EnumeratorCancellation] CancellationToken token)
    {
        if (request.RangeEnd.IsEmpty)
        {
            yield return await client.Kv.RangeAsync(request, token);
            yield break;
        }
        await foreach (RangeResponse page in client.Kv.IterateAsync(request, token))
            yield return page;
    }
}
