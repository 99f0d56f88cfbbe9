using Microsoft.Extensions.Configuration;

namespace Regatta.Client.Configuration;

/// <summary>
/// Wraps a configuration provider so that a temporary configuration can read its values without reloading or disposing it.
/// </summary>
internal sealed class NonOwningConfigurationProvider(IConfigurationProvider source) : ConfigurationProvider
{
    public override bool TryGet(string key, out string? value) => source.TryGet(key, out value);

    public override IEnumerable<string> GetChildKeys(IEnumerable<string> earlierKeys, string? parentPath) =>
        source.GetChildKeys(earlierKeys, parentPath);
}
