// Text that the user has typed in an editor, and not saved.

/** @type {WeakMap<HTMLTextAreaElement, string>} */
const savedTexts = new WeakMap();

/**
 * Declares an editor's text saved. From the first call on, `hasUnsavedText` checks that editor.
 * @param {HTMLTextAreaElement} area
 */
export function markSaved(area, text = area.value) {
    savedTexts.set(area, text);
}

/** @param {HTMLTextAreaElement} area */
export function savedText(area) {
    return savedTexts.get(area) ?? area.value;
}

/**
 * Whether an editor on the page, or in a part of it, has unsaved text.
 * @param {ParentNode} scope
 */
export function hasUnsavedText(scope = document) {
    const areas = [...scope.querySelectorAll('textarea')].filter((area) => !area.closest('dialog:not([open])'));
    return areas.some((area) => area.value !== savedText(area));
}
